import { useEffect, useRef, useState } from "preact/hooks";
import { loadNames } from "../data/names";
import { Icon } from "../ui/icons";
import { MOD } from "../ui/keys";
import { replace, route } from "../ui/route";
import { Store } from "../ui/store";
import { AsCode } from "./as_code";
import { closeDraft, current, currentDraft, drafts, openDraft, showDraft, titleOf } from "./drafts";
import { SqlEditor, type EditorHandle } from "./editor";
import { History } from "./history";
import { OptionsBar } from "./options";
import { Result } from "./result";
import { SchemaTree } from "./schema_tree";
import { outcomes, placeIn, run } from "./state";
import "./page.css";

const editorHeight = new Store(220, "editor-height");
/** On a phone the tree takes the place of the editor. */
const isPhone = () => innerWidth <= 720;
const treeShown = new Store(!isPhone(), "tree");

const arrived = route.get();

export function QueryPage() {
  const all = drafts.use();
  const id = current.use();
  const draft = all.find((d) => d.id === id) ?? currentDraft();
  const outcome = outcomes.use().get(draft.id);
  const editor = useRef<EditorHandle | undefined>(undefined);
  const [window, setWindow] = useState<"history" | "code">();
  const [withOptions, setWithOptions] = useState(false);
  const tree = treeShown.use();
  const asked = route.use().query.get("sql");

  const start = (trace: boolean) => {
    if (editor.current) void run(currentDraft().id, editor.current.text(), editor.current.selection(), trace);
  };
  const show = (sql: string) => {
    editor.current?.replace(0, editor.current.text().length, sql);
    void run(currentDraft().id, sql, { from: 0, to: sql.length }, false);
  };
  /** Puts the name that the node proposes in the place of the one that it does not know. */
  const correct = (name: string) => {
    const text = editor.current?.text() ?? "";
    if (outcome?.state !== "failed" || !outcome.problem.line || !outcome.problem.column) return;
    const from = outcome.offset + placeIn(outcome.sql, outcome.problem.line, outcome.problem.column);
    const wrong = /^"[^"]*"|^[\w$]+/.exec(text.slice(from))?.[0] ?? "";
    editor.current?.replace(from, from + wrong.length, name);
    void run(currentDraft().id, editor.current?.text() ?? "", { from, to: from }, false);
  };

  const leaveTree = (act: () => void) => {
    if (isPhone()) treeShown.set(false);
    act();
  };

  useEffect(() => {
    // Tables come and go while the page is in the background.
    const load = () => void loadNames();
    load();
    addEventListener("focus", load);
    return () => removeEventListener("focus", load);
  }, []);
  useEffect(() => {
    if (!asked) return;
    // A link from elsewhere shows its query; whoever opened it runs it.
    const isOurs = route.get() !== arrived;
    replace("query");
    openDraft(asked);
    if (isOurs) void run(current.get(), asked, { from: 0, to: asked.length }, false);
  }, [asked]);
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      const running = outcomes.get().get(currentDraft().id);
      const elsewhere = event.defaultPrevented || document.querySelector("dialog[open], .main-page[hidden]") !== null;
      if (event.key === "Escape" && running?.state === "running" && !elsewhere) return running.cancel();
      if (!event.altKey || event.ctrlKey || event.metaKey || document.querySelector("dialog[open]")) return;
      const actions: Record<string, () => void> = {
        KeyN: () => openDraft(),
        KeyH: () => setWindow("history"),
        KeyE: () => editor.current?.focus(),
        KeyR: () => document.querySelector<HTMLElement>(".result .grid")?.focus(),
      };
      const act = actions[event.code];
      if (!act) return;
      event.preventDefault();
      location.hash = "#/query";
      act();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);

  return (
    <div class={tree ? "query with-tree" : "query"}>
      {tree && <SchemaTree onInsert={(text) => leaveTree(() => editor.current?.insert(text))} onShow={(sql) => leaveTree(() => show(sql))} />}
      <div class="workspace">
        <div class="drafts">
          <button class="button quiet icon tree-button" aria-label="Tables and columns" aria-pressed={tree} title="Tables and columns" onClick={() => treeShown.set(!tree)}>
            <Icon name="sidebar" />
          </button>
          <ul aria-label="Open queries">
            {all.map((d) => (
              <li key={d.id} class={d === draft ? "current" : ""}>
                <button aria-current={d === draft ? "true" : undefined} onClick={() => showDraft(d.id)} onAuxClick={() => closeDraft(d.id)}>
                  {titleOf(d)}
                </button>
                <button class="close" aria-label={`Close ${titleOf(d)}`} onClick={() => closeDraft(d.id)}><Icon name="close" size={14} /></button>
              </li>
            ))}
          </ul>
          <button class="button quiet icon" aria-label="New query" title="New query (Alt N)" onClick={() => openDraft()}><Icon name="plus" /></button>
        </div>
        <div class="editor-box" style={{ height: `${editorHeight.use()}px` }}>
          <SqlEditor draft={draft.id} text={draft.sql} outcome={outcome} onRun={start} onReady={(handle) => (editor.current = handle)} />
        </div>
        <Splitter />
        <div class="toolbar">
          {outcome?.state === "running" ? (
            <button class="button run" onClick={outcome.cancel}><Icon name="stop" size={16} />Cancel <kbd>Esc</kbd></button>
          ) : (
            <button class="button primary run" onClick={() => start(false)}><Icon name="play" size={16} />Run <kbd>{MOD} ↵</kbd></button>
          )}
          <button class="button" title={`Run and show the plan (${MOD} Shift Enter)`} disabled={outcome?.state === "running"} onClick={() => start(true)}>Explain</button>
          <span class="grow" />
          <button class="button quiet" aria-label="Options" title="Options" aria-expanded={withOptions} onClick={() => setWithOptions(!withOptions)}><Icon name="options" size={17} /><span>Options</span></button>
          <button class="button quiet" aria-label="History" title="History (Alt H)" onClick={() => setWindow("history")}><Icon name="history" size={17} /><span>History</span></button>
          <button class="button quiet" aria-label="As code" title="As code for programs" onClick={() => setWindow("code")}><Icon name="code" size={17} /><span>As code</span></button>
        </div>
        {withOptions && <OptionsBar />}
        <Result key={draft.id} outcome={outcome} onShow={show} onCorrect={correct} onExplain={() => start(true)} />
      </div>
      {window === "history" && <History onClose={() => setWindow(undefined)} />}
      {window === "code" && <AsCode sql={editor.current?.text() ?? ""} onClose={() => setWindow(undefined)} />}
    </div>
  );
}

/** Moves the border between editor and rows. */
function Splitter() {
  const height = editorHeight.use();
  const start = useRef<{ y: number; height: number } | undefined>(undefined);
  const set = (value: number) => editorHeight.set(Math.round(Math.max(72, Math.min(innerHeight - 260, value))));
  return (
    <div
      class="splitter" role="separator" aria-orientation="horizontal" aria-label="Height of the editor" tabIndex={0} aria-valuenow={height}
      aria-valuemin={72} aria-valuemax={2000}
      onKeyDown={(event) => {
        const step = event.key === "ArrowDown" ? 24 : event.key === "ArrowUp" ? -24 : 0;
        if (step) set(height + step);
      }}
      onPointerDown={(event) => {
        start.current = { y: event.clientY, height };
        event.currentTarget.setPointerCapture(event.pointerId);
      }}
      onPointerMove={(event) => start.current && set(start.current.height + event.clientY - start.current.y)}
      onPointerUp={() => (start.current = undefined)}
    />
  );
}
