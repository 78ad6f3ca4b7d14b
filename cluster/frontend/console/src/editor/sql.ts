import { SQLDialect } from "@codemirror/lang-sql";
import type { Extension } from "@codemirror/state";
import { complete, KEYWORDS } from "./complete";

const dialect = SQLDialect.define({
  keywords: `${KEYWORDS.join(" ").toLowerCase()} right full outer cross natural fetch next rows only row range preceding following unbounded current window option exists any some interval unnest show describe tables`,
  operatorChars: "*+-%<>!=&|~^/?",
  doubleDollarQuotedStrings: false,
});

/** SQL as the node takes it, with completion of what the node knows. */
export const sql: Extension = [dialect.extension, dialect.language.data.of({ autocomplete: complete })];
