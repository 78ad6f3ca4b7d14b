import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { Health } from "./cluster/health";
import { Help } from "./help";
import { LogoutButton } from "./login/login";
import { PAGES } from "./pages";
import { QueryPage } from "./query/page";
import { Icon, Mark, type IconName } from "./ui/icons";
import { lazy } from "./ui/lazy";
import { go, link, route } from "./ui/route";
import { Store } from "./ui/store";
import "./shell.css";

const OTHERS = {
  tables: lazy(async () => (await import("./tables/page")).TablesPage),
  load: lazy(async () => (await import("./load/page")).LoadPage),
  activity: lazy(async () => (await import("./activity/page")).ActivityPage),
  cluster: lazy(async () => (await import("./cluster/page")).ClusterPage),
  operations: lazy(async () => (await import("./operations/page")).OperationsPage),
};

export function Shell() {
  const { path } = route.use();
  const page = PAGES.find((p) => p.id === path[0]) ?? PAGES[0]!;
  const [help, setHelp] = useState(false);
  useLayoutEffect(() => watchKeys(() => setHelp(true)), []);
  useEffect(() => {
    document.title = [...path.slice(1), page.title, "Gamay"].join(" · ");
  }, [path, page]);
  const Other = OTHERS[page.id as keyof typeof OTHERS];
  return (
    <div class="shell" onDragOver={allowFiles} onDropCapture={loadDropped}>
      <nav class="rail" aria-label="Pages">
        <a class="brand" href={link("query")} aria-label="Gamay"><Mark /><span>Gamay</span></a>
        <ul>
          {PAGES.map((p) => (
            <li key={p.id}>
              <a href={link(p.id)} aria-current={p === page ? "page" : undefined}>
                <Icon name={p.icon} size={20} />
                <span>{p.title}</span>
              </a>
            </li>
          ))}
        </ul>
        <footer>
          <Health />
          <div class="rail-buttons">
            <ThemeButton />
            <button class="button quiet icon" aria-label="Keyboard shortcuts" title="Keyboard shortcuts (?)" onClick={() => setHelp(true)}>
              <Icon name="help" />
            </button>
            <LogoutButton />
          </div>
        </footer>
      </nav>
      <main>
        {/* The editors keep their state while other pages are seen. */}
        <div class="main-page" hidden={Other !== undefined}><QueryPage /></div>
        {Other && <Other key={page.id} />}
      </main>
      {help && <Help onClose={() => setHelp(false)} />}
    </div>
  );
}

function allowFiles(event: DragEvent): void {
  if (event.dataTransfer?.types.includes("Files")) event.preventDefault();
}

/** Files dropped outside the drop zone go to the Load page too. */
function loadDropped(event: DragEvent): void {
  const files = [...(event.dataTransfer?.files ?? [])];
  if (files.length === 0 || (event.target as Element).closest(".drop")) return;
  event.preventDefault();
  event.stopPropagation();
  go("load");
  void import("./load/queue").then(({ add }) => add(files, ""));
}

type Theme = "system" | "light" | "dark";
const THEMES: Record<Theme, { next: Theme; icon: IconName }> = {
  system: { next: "light", icon: "half" },
  light: { next: "dark", icon: "sun" },
  dark: { next: "system", icon: "moon" },
};
export const theme = new Store<Theme>("system", "theme");

function ThemeButton() {
  const current = theme.use();
  useEffect(() => {
    if (current === "system") delete document.documentElement.dataset["theme"];
    else document.documentElement.dataset["theme"] = current;
  }, [current]);
  const { next, icon } = THEMES[current];
  const title = `Colours: ${current}; change to ${next}`;
  return <button class="button quiet icon" aria-label={title} title={title} onClick={() => theme.set(next)}><Icon name={icon} /></button>;
}

/** `?` shows the shortcuts; `g` and a letter, or Alt and a digit, go to a page. */
function watchKeys(onHelp: () => void): () => void {
  let afterG = false;
  const onKey = (event: KeyboardEvent) => {
    const digit = event.altKey && !event.ctrlKey && !event.metaKey ? /^Digit([1-6])$/.exec(event.code) : null;
    if (digit) {
      event.preventDefault();
      return go(PAGES[Number(digit[1]) - 1]!.id);
    }
    if (event.ctrlKey || event.metaKey || event.altKey || isTyping(event)) return;
    const page = afterG ? PAGES.find((p) => p.key === event.key) : undefined;
    afterG = event.key === "g";
    if (page) go(page.id);
    else if (event.key === "?") onHelp();
    else if (event.key === "/") {
      const search = [...document.querySelectorAll<HTMLElement>("input[type=search]")].find((input) => input.offsetParent);
      if (search) {
        event.preventDefault();
        search.focus();
      }
    }
  };
  addEventListener("keydown", onKey);
  return () => removeEventListener("keydown", onKey);
}

function isTyping(event: KeyboardEvent): boolean {
  const target = event.composedPath()[0];
  return target instanceof HTMLElement && (target.isContentEditable || /^(INPUT|TEXTAREA|SELECT)$/.test(target.tagName));
}
