// Serves the console from its sources, beside a running node: node dev.mjs [PORT] [CONTROLLER]
import { createServer, request } from "node:http";
import { bundle } from "./build.mjs";

const [port = "9001", controller = "http://127.0.0.1:9000"] = process.argv.slice(2);
const types = { html: "text/html; charset=utf-8", js: "text/javascript; charset=utf-8", css: "text/css; charset=utf-8", txt: "text/plain" };
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
  "base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

createServer(async (asked, answer) => {
  const path = asked.url.split("?")[0];
  if (path !== "/" && !path.startsWith("/console/")) {
    const forwarded = request(controller + asked.url, { method: asked.method, headers: asked.headers }, (from) => {
      answer.writeHead(from.statusCode, from.headers);
      from.pipe(answer);
    });
    forwarded.on("error", (error) => answer.writeHead(502).end(String(error)));
    answer.on("close", () => forwarded.destroy());
    asked.pipe(forwarded);
    return;
  }
  try {
    if (path === "/") globalThis.files = (await bundle({ minify: false })).files;
    const name = path === "/" ? "index.html" : path.slice("/console/".length);
    const file = globalThis.files?.get(name);
    if (!file) return void answer.writeHead(404).end();
    answer.writeHead(200, { "Content-Type": types[name.split(".").pop()], "Content-Security-Policy": policy }).end(file);
  } catch (error) {
    answer.writeHead(500, { "Content-Type": "text/plain" }).end(String(error));
  }
}).listen(Number(port), "127.0.0.1", () => console.log(`http://127.0.0.1:${port}`));
