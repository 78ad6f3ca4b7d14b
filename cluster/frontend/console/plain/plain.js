// The page of a binary that was built without Node.js. Ctrl+Enter runs.
const form = document.querySelector("form");
const sql = document.getElementById("sql");
const status = document.getElementById("status");
const answer = document.getElementById("answer");

sql.addEventListener("keydown", (event) => {
  if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) form.requestSubmit();
});

form.addEventListener("submit", async (event) => {
  event.preventDefault();
  status.textContent = "…";
  answer.replaceChildren();
  try {
    const response = await fetch("/sql", { method: "POST", body: JSON.stringify({ sql: sql.value }) });
    // Whole numbers that are too wide for a number here become texts first.
    const text = (await response.text()).replace(/"(?:[^"\\]|\\.)*"|(?<![\d.])-?\d{16,}(?![\d.eE])/g, (token) => (token[0] === '"' ? token : `"${token}"`));
    const { resultTable, exceptions, timeUsedMs } = JSON.parse(text);
    if (exceptions.length > 0) throw new Error(exceptions[0].message);
    show(resultTable);
    status.textContent = `${resultTable.rows.length} rows, ${timeUsedMs} ms`;
  } catch (error) {
    status.textContent = error.message;
  }
});

function show({ dataSchema, rows }) {
  const line = (cells, tag) => {
    const row = document.createElement("tr");
    for (const cell of cells) {
      const element = document.createElement(tag);
      element.textContent = cell === null ? "null" : String(cell);
      row.append(element);
    }
    return row;
  };
  const table = document.createElement("table");
  table.append(line(dataSchema.columnNames, "th"), ...rows.map((row) => line(row, "td")));
  answer.append(table);
}
