import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { useAction } from "../../ui/action";
import { Confirm } from "../../ui/confirm";
import { Failure } from "../../ui/notice";

interface PreviewFormProps<Plan> {
  /** All that the plan depends on. A change needs a new preview. */
  inputs: unknown;
  /** The risks of the chosen options, which the operator has to accept. */
  warnings: string[];
  verb: string;
  preview: () => Promise<Plan>;
  canStart: (plan: Plan) => boolean;
  /** Returns what to show instead of the plan. */
  start: (plan: Plan) => Promise<Plan | undefined>;
  show: (plan: Plan) => JSX.Element;
  children: ComponentChildren;
}

/** A form whose operation can start only after a dry run with the same inputs. */
export function PreviewForm<Plan>({ inputs, warnings, verb, preview, canStart, start, show, children }: PreviewFormProps<Plan>): JSX.Element {
  const [result, setResult] = useState<{ key: string; plan: Plan | undefined; started: boolean }>();
  const [asking, setAsking] = useState(false);
  const { busy, error, run } = useAction();
  const key = JSON.stringify(inputs);
  const plan = result?.key === key ? result.plan : undefined;
  const submit = (event: Event): void => {
    event.preventDefault();
    setResult(undefined);
    run(async () => setResult({ key, plan: await preview(), started: false }));
  };
  const begin = async (): Promise<void> => {
    if (plan) setResult({ key, plan: await start(plan), started: true });
  };
  return (
    <>
      <form class="panels" onSubmit={submit}>
        <div class="card panel panels">{children}</div>
        <div class="inline-row">
          <button class="button" disabled={busy}>Preview</button>
          <button type="button" class="button primary" disabled={busy || !plan || result?.started || !canStart(plan)} onClick={() => (warnings.length > 0 ? setAsking(true) : run(begin))}>{verb}</button>
          <span class="muted" role="status">{busy ? "Waiting for the controller…" : !plan && "Preview first. It changes nothing."}</span>
        </div>
      </form>
      {error && <Failure>{error}</Failure>}
      {plan && show(plan)}
      {asking && (
        <Confirm title="Accept these risks?" verb={verb} action={begin} onClose={() => setAsking(false)}>
          {warnings.map((warning) => <p key={warning}>{warning}</p>)}
        </Confirm>
      )}
    </>
  );
}
