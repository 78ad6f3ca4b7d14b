import type { JSX } from "preact";
import { counted } from "../data/format";
import type { UnusedSetting } from "../data/unused_settings";
import { Icon } from "./icons";
import { Message } from "./message";
import "./unused_settings.css";

/** A longer list starts collapsed. */
const EXPANDED_MAX = 6;

export function UnusedSettings({ settings }: { settings: UnusedSetting[] }): JSX.Element | null {
  if (settings.length === 0) return null;
  return (
    <div class="notice unused-settings">
      <Icon name="warning" />
      <details class="grow" open={settings.length <= EXPANDED_MAX}>
        <summary>{counted(settings.length, "setting")} without effect</summary>
        <ul>
          {settings.map(({ document, key, message }) => <li key={`${document} ${key}`}>{document}: <code>{key}</code> <Message text={message} /></li>)}
        </ul>
      </details>
    </div>
  );
}
