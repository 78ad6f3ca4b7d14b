/** What is wrong, at its place: the word underlined, a caret and the message below its line. */
import { StateEffect, StateField, type EditorState } from "@codemirror/state";
import { Decoration, EditorView, WidgetType, type DecorationSet } from "@codemirror/view";

export interface Mark {
  from: number;
  message: string;
}

export const showProblem = StateEffect.define<Mark | null>();

class Message extends WidgetType {
  constructor(
    readonly column: number,
    readonly message: string,
  ) {
    super();
  }

  override eq(other: Message): boolean {
    return other.column === this.column && other.message === this.message;
  }

  toDOM(): HTMLElement {
    const element = document.createElement("div");
    element.className = "cm-problem-text";
    element.textContent = `${" ".repeat(this.column)}^ ${this.message}`;
    return element;
  }
}

function decorate(state: EditorState, mark: Mark): DecorationSet {
  const from = Math.min(mark.from, state.doc.length);
  const line = state.doc.lineAt(from);
  const word = /^[\w$]+|^\S/.exec(state.doc.sliceString(from, line.to))?.[0] ?? "";
  const message = Decoration.widget({ widget: new Message(from - line.from, mark.message), block: true, side: 1 }).range(line.to);
  return Decoration.set(word ? [Decoration.mark({ class: "cm-problem" }).range(from, from + word.length), message] : [message], true);
}

export const problems = StateField.define<DecorationSet>({
  create: () => Decoration.none,
  update(shown, transaction) {
    for (const effect of transaction.effects) {
      if (effect.is(showProblem)) return effect.value ? decorate(transaction.state, effect.value) : Decoration.none;
    }
    return transaction.docChanged ? Decoration.none : shown;
  },
  provide: (field) => EditorView.decorations.from(field),
});
