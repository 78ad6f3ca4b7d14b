// `make lint` copies this file next to the installed packages, where its imports resolve.
import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import globals from "globals";
import typescript from "typescript-eslint";

export default defineConfig(
  js.configs.recommended,
  // Browser tests run in Node.js and pass functions to the page.
  { languageOptions: { globals: { ...globals.node, ...globals.browser } } },
  { files: ["**/*.{ts,tsx}"], extends: [typescript.configs.recommended] },
);
