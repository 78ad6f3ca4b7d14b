import type { Answer } from "../data/query";
import { csv, json, tsv } from "../data/rows_text";
import { CopyButton, download } from "../ui/copy";
import { Icon } from "../ui/icons";

export function SaveButtons({ answer: { columns, rows } }: { answer: Answer }) {
  return (
    <div class="save">
      <CopyButton text={() => [tsv([columns.map((column) => column.name)]), ...rows.map((row) => tsv([row], columns))].join("\n")} />
      <button class="button quiet" title="Download the rows as CSV" onClick={() => download("rows.csv", "text/csv", `\uFEFF${csv(columns, rows)}`)}>
        <Icon name="download" size={16} />CSV
      </button>
      <button class="button quiet" title="Download the rows as JSON" onClick={() => download("rows.json", "application/json", json(columns, rows))}>
        <Icon name="download" size={16} />JSON
      </button>
    </div>
  );
}
