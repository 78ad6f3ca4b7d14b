import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { counted } from "../../data/format";
import type { MigratedHost, Migration } from "../../data/migrations";
import { Confirm } from "../../ui/confirm";
import { Message } from "../../ui/message";
import { Fields } from "../form/fields";
import type { Edits, Setting } from "../form/settings";
import { Names } from "./names";

/** Without a host, `skip` and `retry` apply to those that failed. */
export interface Request { action: "skip" | "retry" | "rollback" | "cancel"; host?: MigratedHost }

const FORCE: Setting = {
  name: "force", label: "Stop running commands", initial: false, help: "Otherwise they have to finish first.",
  warnings: { true: "A host can be left half changed, or down." },
};

interface Props {
  request: Request;
  migration: Migration;
  send: (action: string, parameters: Record<string, string>) => Promise<void>;
  onClose: () => void;
}

export function ConfirmAction({ request: { action, host }, migration, send, onClose }: Props): JSX.Element {
  const [edits, setEdits] = useState<Edits>({});
  const targets = migration.hosts.filter((one) => (host ? one.nodeId === host.nodeId : one.phase === "failed"));
  const subject = host?.instance ?? counted(targets.length, "failed host");
  const [title, verb, effect] = {
    skip: [`Skip ${subject}?`, "Skip", "The migration goes on, and leaves what you skip as it is now."],
    retry: [`Retry ${subject}?`, "Retry", "An executor runs the command again. Out of place, a new node that has joined is kept."],
    cancel: [`Cancel ${migration.jobId}?`, "Cancel the migration", "Migrated hosts stay as they are, and no other starts. You can resume it or roll it back later."],
    rollback: [`Roll back ${migration.jobId}?`, "Roll back", migration.options["mode"] === "in-place"
      ? "Every host that was touched is claimed again, last zone first. Run `gamay migrate work --exec UNDO_COMMAND` to undo the change. A rollback cannot be withdrawn."
      : "The new nodes whose old ones still exist are removed for good. A rollback cannot be withdrawn."],
  }[action] as [string, string, string];
  const interrupted = action === "cancel" ? migration.hosts : action === "skip" ? targets : [];
  const canForce = interrupted.some(({ phase }) => phase === "running");
  // A reinstalled host has two nodes of the same name, so the id names it.
  const parameters = { ...(host && { instances: String(host.nodeId) }), ...(canForce && edits["force"] === "true" && { force: "true" }) };
  return (
    <Confirm title={title} verb={verb} action={() => send(action, parameters)} onClose={onClose}>
      <p><Message text={effect} /></p>
      {!host && ["skip", "retry"].includes(action) && <p><Names names={targets.map(({ instance }) => instance)} /></p>}
      {canForce && <Fields settings={[FORCE]} edits={edits} onChange={setEdits} />}
    </Confirm>
  );
}
