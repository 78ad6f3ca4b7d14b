import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { controlJob, isFinished, type Job } from "../../data/jobs";
import { migration, type Migration } from "../../data/migrations";
import { useAction } from "../../ui/action";
import { Facts } from "../../ui/facts";
import { useLoaded } from "../../ui/load";
import { Failure } from "../../ui/notice";
import { inWords } from "../form/settings";
import { ConfirmAction, type Request } from "./confirm";
import { advanced, MODE, PACE, selection } from "./settings";
import { Timeline } from "./timeline";

/** The controls, options and hosts of a migration. */
export function MigrationView({ job, onChange }: { job: Job; onChange: () => void }): JSX.Element {
  const { value, error, again } = useLoaded(() => migration(job.jobId), job.jobId, isFinished(job) ? undefined : 2000);
  const [request, setRequest] = useState<Request>();
  const action = useAction();
  const failure = action.error ?? error;
  if (!value) return failure ? <Failure>{failure}</Failure> : <p class="card nothing">Loading the hosts…</p>;
  const send = async (name: string, parameters?: Record<string, string>): Promise<void> => {
    await controlJob(job.jobId, name, parameters);
    onChange();
    again();
  };
  const button = (text: string, onClick: () => void): JSX.Element => <button key={text} class="button" disabled={action.busy} onClick={onClick}>{text}</button>;
  const is = (...statuses: string[]): boolean => statuses.includes(job.status);
  const hasFailed = value.hosts.some((host) => host.phase === "failed");
  return (
    <>
      <div class="inline-row">
        {is("RUNNING") && button("Pause", () => action.run(() => send("pause")))}
        {is("PAUSED", "HALTED", "CANCELLED", "FAILED") && button("Resume", () => action.run(() => send("resume")))}
        {hasFailed && !is("CANCELLING", "DONE") && button("Retry failed hosts", () => setRequest({ action: "retry" }))}
        {hasFailed && !isFinished(job) && button("Skip failed hosts", () => setRequest({ action: "skip" }))}
        {!value.rollback && !is("CANCELLING") && button("Roll back", () => setRequest({ action: "rollback" }))}
        {!isFinished(job) && button("Cancel", () => setRequest({ action: "cancel" }))}
        {value.rollback && <strong class="health-warn">A rollback was requested.</strong>}
      </div>
      {failure && <Failure>{failure}</Failure>}
      <Timeline job={job} migration={value} onRequest={setRequest} />
      <details class="card panel"><summary>Options</summary><Facts facts={optionsOf(value)} /></details>
      {request && <ConfirmAction request={request} migration={value} send={send} onClose={() => setRequest(undefined)} />}
    </>
  );
}

function optionsOf({ options }: Migration): Record<string, string> {
  const settings = [MODE, ...selection([]), ...PACE, ...advanced(String(options["mode"]))].filter(({ name }) => name in options);
  return Object.fromEntries(settings.map((setting) => [setting.label, inWords(setting, options[setting.name] ?? "")]));
}
