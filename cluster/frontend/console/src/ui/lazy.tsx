import type { ComponentType } from "preact";
import { messageOf } from "../data/http";
import { useLoaded } from "./load";
import { Failure } from "./notice";

/** A part of the console whose code is fetched when it is first shown. */
export function lazy<P extends object>(load: () => Promise<ComponentType<P>>): ComponentType<P> {
  let found: ComponentType<P> | undefined;
  return function Lazy(props: P) {
    const { value, error } = useLoaded(async () => {
      found ??= await load().catch((error: unknown) => {
        throw new Error(`This part cannot be loaded; reload the page if the node was updated. (${messageOf(error)})`);
      });
      return { Part: found };
    }, load);
    const Part = found ?? value?.Part;
    if (Part) return <Part {...props} />;
    return error ? <div class="page" tabIndex={0}><Failure>{error}</Failure></div> : null;
  };
}
