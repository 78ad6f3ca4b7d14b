import { PAGES } from "./pages";
import { Dialog } from "./ui/dialog";
import { MOD } from "./ui/keys";
import "./help.css";

const GROUPS: [string, [string[], string][]][] = [
  ["Query", [
    [[MOD, "Enter"], "Run the statement at the cursor, or what is selected"],
    [[MOD, "Shift", "Enter"], "Run it and show its plan"],
    [["Esc"], "Cancel the query that runs"],
    [["Tab"], "Take the first name of the list, or the chosen one"],
    [[MOD, "Space"], "Show the list of names"],
    [[MOD, "/"], "Comment lines in or out"],
    [["Alt", "N"], "New query"],
    [["Alt", "H"], "History"],
    [["Alt", "E"], "Go to the editor"],
    [["Alt", "R"], "Go to the rows"],
  ]],
  ["Rows", [
    [["←", "↑", "↓", "→"], "Move; with Shift select"],
    [[MOD, "C"], "Copy the selection, to paste it into a sheet"],
    [[MOD, "A"], "Select all"],
    [["Enter"], "Show the whole cell"],
    [["S"], "Sort by the column: up, down, not at all"],
  ]],
  ["Everywhere", [
    [["/"], "Search"],
    [["?"], "This page"],
    ...PAGES.map((page, i): [string[], string] => [["G", page.key.toUpperCase()], `${page.title} (also Alt ${i + 1})`]),
  ]],
];

export function Help({ onClose }: { onClose: () => void }) {
  return (
    <Dialog title="Keyboard" wide onClose={onClose}>
      <div class="help" tabIndex={0}>
        {GROUPS.map(([title, keys]) => (
          <section key={title}>
            <h3>{title}</h3>
            <dl>
              {keys.map(([names, what]) => (
                <div key={what}>
                  <dt>{names.map((name) => <kbd class="key" key={name}>{name}</kbd>)}</dt>
                  <dd>{what}</dd>
                </div>
              ))}
            </dl>
          </section>
        ))}
      </div>
      <p class="help-foot muted">
        <a href="/help" target="_blank" rel="noopener">REST API</a> · <a href="/console/licences.txt" target="_blank" rel="noopener">Licences</a>
      </p>
    </Dialog>
  );
}
