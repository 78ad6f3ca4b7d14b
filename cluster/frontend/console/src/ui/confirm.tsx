import type { ComponentChildren, JSX } from "preact";
import { useAction } from "./action";
import { Dialog } from "./dialog";
import { Failure } from "./notice";

interface ConfirmProps {
  title: string;
  /** The text of the button that goes ahead. */
  verb: string;
  harmless?: boolean;
  action: () => Promise<unknown>;
  onClose: () => void;
  children: ComponentChildren;
}

/** Asks before an action, and stays open to show a refusal. */
export function Confirm({ title, verb, harmless, action, onClose, children }: ConfirmProps): JSX.Element {
  const { busy, error, run } = useAction();
  const submit = (event: Event): void => {
    event.preventDefault();
    run(() => action().then(onClose));
  };
  return (
    <Dialog title={title} onClose={onClose}>
      <form class="panels confirm" onSubmit={submit}>
        {children}
        {error && <Failure>{error}</Failure>}
        <div class="inline-row">
          <button class={harmless ? "button primary" : "button danger"} disabled={busy}>{verb}</button>
          <button type="button" class="button quiet" onClick={onClose}>Go back</button>
        </div>
      </form>
    </Dialog>
  );
}
