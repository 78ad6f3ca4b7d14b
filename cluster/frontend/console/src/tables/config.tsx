import { json } from "@codemirror/lang-json";
import { EditorView } from "@codemirror/view";
import { useEffect, useRef, useState } from "preact/hooks";
import { call, messageOf } from "../data/http";
import { parse, write, type Json } from "../data/json";
import type { Documents } from "../data/node";
import { loadNames } from "../data/names";
import { unusedIn } from "../data/unused_settings";
import { editorState, mount } from "../editor/editor";
import { showProblem } from "../editor/problem";
import { Icon } from "../ui/icons";
import { Failure } from "../ui/notice";
import "./config.css";

export interface ConfigEditorProps {
  table: string;
  part: "config" | "schema";
  documents: Documents;
  onSaved: () => void;
}

type Verdict = { kind: "checking" } | { kind: "good"; unknown: string[] } | { kind: "bad"; message: string };

/** What is written and not saved, by table and part: it outlives the editor, which is gone while other tabs and pages are seen. */
const unsaved = new Map<string, string>();

export function forgetUnsaved(table: string): void {
  unsaved.delete(`offline ${table}`);
  unsaved.delete(`realtime ${table}`);
  unsaved.delete(`schema ${table}`);
}

/** A table's documents as text, checked by the node while one types. */
export function ConfigEditor({ table, part, documents, onSaved }: ConfigEditorProps) {
  const original = write(part === "schema" ? documents.schema : (documents.configs[0]?.config ?? {}));
  const host = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView | undefined>(undefined);
  const [kept, setKept] = useState(original);
  const key = `${part === "config" ? documents.configs[0]?.type : part} ${table}`;
  const [text, setText] = useState(unsaved.get(key) ?? original);
  const [verdict, setVerdict] = useState<Verdict>();
  const [saved, setSaved] = useState(false);
  const changed = text !== kept;

  useEffect(() => {
    const root = mount(host.current!);
    const state = editorState(text, { label: part === "schema" ? "Schema" : "Table config", language: json(), onChange: setText });
    view.current = new EditorView({ parent: root, root, state });
    return () => view.current?.destroy();
  }, []);

  useEffect(() => {
    if (changed) unsaved.set(key, text);
    else unsaved.delete(key);
  }, [changed, text]);

  useEffect(() => {
    if (!changed) return setVerdict(undefined);
    setSaved(false);
    setVerdict({ kind: "checking" });
    let over = false;
    const timer = setTimeout(async () => {
      const found = await check(text, part, documents);
      if (over) return;
      setVerdict(found.verdict);
      view.current?.dispatch({ effects: showProblem.of(found.place === undefined ? null : { from: found.place, message: "not JSON from here on" }) });
    }, 350);
    return () => {
      over = true;
      clearTimeout(timer);
    };
  }, [text]);

  const save = async () => {
    try {
      const body = bodyOf(parse(text), part, documents);
      await call("PUT", `/tableConfigs/${encodeURIComponent(table)}`, write(body));
      setKept(text);
      setSaved(true);
      setVerdict(undefined);
      void loadNames();
      onSaved();
    } catch (error) {
      setVerdict({ kind: "bad", message: messageOf(error) });
    }
  };

  const revert = () => view.current?.dispatch({ changes: { from: 0, to: view.current.state.doc.length, insert: kept } });

  return (
    <div class="config">
      <div class="card config-editor" ref={host} />
      <div class="config-foot">
        <button class="button primary" disabled={!changed || verdict?.kind !== "good"} onClick={save}>Save</button>
        {changed && <button class="button quiet" onClick={revert}>Undo all changes</button>}
        <span role="status" class="grow">
          {verdict?.kind === "checking" && <span class="muted">Checking …</span>}
          {verdict?.kind === "good" && (verdict.unknown.length === 0
            ? <span class="good"><Icon name="check" size={16} />The node takes it.</span>
            : <span class="warn">Valid, but these keys have no effect: {verdict.unknown.join(", ")}</span>)}
          {saved && !changed && <span class="good"><Icon name="check" size={16} />Saved</span>}
        </span>
      </div>
      {verdict?.kind === "bad" && <Failure>{verdict.message}</Failure>}
      {part === "config" && <p class="muted config-note">Segments keep the indexes that they were built with; new ones get those of the config.</p>}
    </div>
  );
}

function bodyOf(document: Json, part: "config" | "schema", { schema, configs }: Documents): Json {
  const first = configs[0] ?? { type: "offline", config: {} };
  return { ...Object.fromEntries(configs.map(({ type, config }) => [type, config])), schema: part === "schema" ? document : schema, [first.type]: part === "config" ? document : first.config };
}

async function check(text: string, part: "config" | "schema", documents: Documents): Promise<{ verdict: Verdict; place?: number }> {
  let document: Json;
  try {
    document = parse(text);
  } catch (error) {
    const place = /position (\d+)/.exec(messageOf(error))?.[1];
    const verdict: Verdict = { kind: "bad", message: `This is not JSON: ${messageOf(error)}` };
    return place === undefined ? { verdict } : { verdict, place: Number(place) };
  }
  try {
    const said = await call("POST", "/tableConfigs/validate", write(bodyOf(document, part, documents)));
    const unknown = unusedIn(said).map((setting) => setting.key);
    return { verdict: { kind: "good", unknown } };
  } catch (error) {
    return { verdict: { kind: "bad", message: messageOf(error) } };
  }
}
