import type { ComponentChildren } from "preact";
import { Icon } from "./icons";

export function Failure({ children }: { children: ComponentChildren }) {
  return (
    <div class="notice bad" role="alert">
      <Icon name="warning" />
      <div class="grow">{children}</div>
    </div>
  );
}
