import { useState } from "preact/hooks";
import { nodes } from "../data/node";
import { queryOptions } from "../data/query";
import { CopyButton } from "../ui/copy";
import { Dialog } from "../ui/dialog";
import { useLoaded } from "../ui/load";
import { Tabs } from "../ui/tabs";
import { options } from "./state";

const TABS = [
  { id: "curl", title: "curl" },
  { id: "python", title: "Python" },
  { id: "shell", title: "gamay sql" },
  { id: "link", title: "Link" },
] as const;
type Form = (typeof TABS)[number]["id"];

/** The query for programs, and for other people. */
export function AsCode({ sql, onClose }: { sql: string; onClose: () => void }) {
  const [form, setForm] = useState<Form>("curl");
  const broker = useLoaded(async () => (await nodes())[0]?.broker, "broker").value;
  const text = codeOf(form, sql.trim() || "SELECT 1", queryOptions(options.get()), location.origin, broker);
  return (
    <Dialog title="This query as code" wide onClose={onClose}>
      <Tabs label="Form" tabs={TABS} current={form} onSelect={setForm} />
      <pre class="cell-text" tabIndex={0} role="tabpanel" aria-labelledby={`tab-${form}`}>{text}</pre>
      <div><CopyButton text={text} /></div>
    </Dialog>
  );
}

/** Where `gamay sql` looks for the broker by itself. */
const BROKER = "127.0.0.1:8099";

export function codeOf(form: Form, sql: string, options: string, controller: string, broker = BROKER): string {
  const shell = (text: string) => `'${text.replaceAll("'", `'\\''`)}'`;
  const secure = controller.startsWith("https:");
  const login = secure ? ' --cacert "$GAMAY_CA_FILE" -H "Authorization: Bearer $GAMAY_TOKEN"' : "";
  switch (form) {
    case "curl":
      return `curl ${controller}/sql${login} -H 'Content-Type: application/json' -d ${shell(JSON.stringify({ sql, queryOptions: options }))}`;
    case "python":
      return [
        "# pip install requests",
        secure ? "import os\nimport requests" : "import requests",
        "",
        `answer = requests.post(${JSON.stringify(`${controller}/sql`)}, json={`,
        `    "sql": ${python(sql)},`,
        `    "queryOptions": ${JSON.stringify(options)},`,
        secure ? '}, headers={"Authorization": "Bearer " + os.environ["GAMAY_TOKEN"]}, verify=os.environ["GAMAY_CA_FILE"]).json()' : "}).json()",
        'if answer["exceptions"]:',
        '    raise RuntimeError(answer["exceptions"][0]["message"])',
        'for row in answer["resultTable"]["rows"]:',
        "    print(row)",
      ].join("\n");
    case "link":
      return `${controller}/#/query?sql=${encodeURIComponent(sql)}`;
    case "shell":
      return [
        "gamay sql",
        ...(broker === BROKER ? [] : [`--broker ${secure ? "https" : "http"}://${broker}`]),
        ...options.split(";").map((option) => `--option ${option}`),
        // A query may begin with a comment, which looks like an option.
        ...(sql.startsWith("-") ? ["--"] : []),
        shell(sql),
      ].join(" ");
  }
}

/** A text of Python; JSON's escapes are its own too. */
function python(text: string): string {
  if (!text.includes("\n") || text.includes('"""') || text.includes("\\") || text.endsWith('"')) return JSON.stringify(text);
  return `"""${text}"""`;
}
