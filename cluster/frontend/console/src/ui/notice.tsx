import type { ComponentChildren } from "preact";
import { Icon } from "./icons";
import { Message } from "./message";

export function Failure({ children }: { children: ComponentChildren }) {
  return (
    <div class="notice bad" role="alert">
      <Icon name="warning" />
      <div class="grow">{typeof children === "string" ? <Message text={children} /> : children}</div>
    </div>
  );
}
