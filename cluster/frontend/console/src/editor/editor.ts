/** CodeMirror as the console uses it. It lives in a shadow tree, where its styles need no exception from the page's policy. */
import {
  acceptCompletion, autocompletion, closeBrackets, closeBracketsKeymap, closeCompletion, selectedCompletionIndex, setSelectedCompletion,
} from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap, indentWithTab, toggleComment } from "@codemirror/commands";
import { bracketMatching, indentOnInput } from "@codemirror/language";
import { EditorState, Prec, type Extension } from "@codemirror/state";
import { drawSelection, EditorView, highlightActiveLineGutter, keymap, lineNumbers, placeholder } from "@codemirror/view";
import { problems } from "./problem";
import { appearance } from "./theme";

export interface EditorOptions {
  label: string;
  language: Extension;
  keys?: Record<string, () => void>;
  hint?: string;
  onChange?: (text: string) => void;
}

export function mount(host: HTMLElement): ShadowRoot {
  return host.shadowRoot ?? host.attachShadow({ mode: "open" });
}

/** Takes the entry that is chosen, else the first. */
function takeCompletion(view: EditorView): boolean {
  if (selectedCompletionIndex(view.state) === null) view.dispatch({ effects: setSelectedCompletion(0) });
  return acceptCompletion(view);
}

export function editorState(text: string, options: EditorOptions): EditorState {
  const keys = Object.entries(options.keys ?? {}).map(([key, act]) => ({
    key,
    preventDefault: true,
    run(view: EditorView) {
      closeCompletion(view);
      act();
      return true;
    },
  }));
  return EditorState.create({
    doc: text,
    extensions: [
      Prec.highest(keymap.of(keys)),
      lineNumbers(),
      highlightActiveLineGutter(),
      history(),
      drawSelection(),
      indentOnInput(),
      bracketMatching(),
      closeBrackets(),
      // Nothing is chosen at first, so that Enter begins a line.
      autocompletion({ icons: false, maxRenderedOptions: 60, selectOnOpen: false, interactionDelay: 0 }),
      options.language,
      problems,
      appearance,
      placeholder(options.hint ?? ""),
      EditorView.contentAttributes.of({ "aria-label": options.label, tabindex: "0" }),
      keymap.of([
        { key: "Mod-/", run: toggleComment },
        ...closeBracketsKeymap,
        ...defaultKeymap,
        ...historyKeymap,
        { key: "Tab", run: takeCompletion },
        // Escape, then Tab leaves the editor.
        indentWithTab,
      ]),
      EditorView.updateListener.of((update) => {
        if (update.docChanged) options.onChange?.(update.state.doc.toString());
      }),
    ],
  });
}
