import type { EditorState } from "@codemirror/state";
import { EditorView } from "@codemirror/view";
import { useEffect, useRef } from "preact/hooks";
import { editorState, mount } from "../editor/editor";
import { showProblem } from "../editor/problem";
import { sql } from "../editor/sql";
import { changeDraft, currentDraft } from "./drafts";
import { placeIn, type Outcome } from "./state";

export interface EditorHandle {
  text(): string;
  selection(): { from: number; to: number };
  insert(text: string): void;
  replace(from: number, to: number, text: string): void;
  focus(): void;
}

export interface SqlEditorProps {
  draft: string;
  text: string;
  outcome: Outcome | undefined;
  onRun: (trace: boolean) => void;
  onReady: (handle: EditorHandle) => void;
}

/** One view for all drafts; each draft keeps its own state, with what can be undone. */
export function SqlEditor({ draft, text, outcome, onRun, onReady }: SqlEditorProps) {
  const host = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView | undefined>(undefined);
  const states = useRef(new Map<string, EditorState>());
  const run = useRef(onRun);
  run.current = onRun;

  const stateOf = (id: string, text: string) => {
    const kept = states.current.get(id);
    if (kept?.doc.toString() === text) return kept;
    return editorState(text, {
      label: "SQL",
      language: sql,
      hint: "SELECT …",
      keys: { "Mod-Enter": () => run.current(false), "Shift-Mod-Enter": () => run.current(true) },
      onChange: (changed) => changeDraft(id, changed),
    });
  };

  useEffect(() => {
    const root = mount(host.current!);
    const made = new EditorView({ parent: root, root, state: stateOf(draft, text) });
    view.current = made;
    onReady({
      text: () => made.state.doc.toString(),
      selection: () => made.state.selection.main,
      insert(text) {
        made.dispatch(made.state.replaceSelection(text));
        made.focus();
      },
      replace: (from, to, text) => made.dispatch({ changes: { from, to, insert: text } }),
      focus: () => made.focus(),
    });
    return () => made.destroy();
  }, []);

  const shown = useRef(draft);
  useEffect(() => {
    const editor = view.current;
    if (!editor) return;
    const { doc, selection } = editor.state;
    if (shown.current !== draft) states.current.set(shown.current, editor.state);
    if (shown.current !== draft || editor.state.doc.toString() !== currentDraft().sql) editor.setState(stateOf(draft, text));
    // In a copy of the draft the cursor stays where it was.
    if (shown.current !== draft && doc.toString() === text) editor.dispatch({ selection });
    shown.current = draft;
  }, [draft, text]);

  useEffect(() => {
    const editor = view.current;
    if (!editor || outcome?.state === "running") return;
    const failed = outcome?.state === "failed" ? outcome : undefined;
    const { line, column, message } = failed?.problem ?? {};
    if (!failed || !line || !column || !editor.state.doc.sliceString(failed.offset).startsWith(failed.sql)) {
      return editor.dispatch({ effects: showProblem.of(null) });
    }
    const from = failed.offset + placeIn(failed.sql, line, column);
    editor.dispatch({ effects: [showProblem.of({ from, message: message ?? "" }), EditorView.scrollIntoView(from, { y: "nearest" })] });
  }, [outcome]);

  return <div class="sql-editor" ref={host} />;
}
