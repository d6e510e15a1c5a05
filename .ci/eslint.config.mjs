// ESLint's recommended rules, for .ci/lint-scripts.
import { createRequire } from "node:module";

// The linters are installed outside the source tree.
const require = createRequire(new URL("../target/linters/", import.meta.url));
const { browser, nodeBuiltin } = require("globals");

export default [
  // Third-party code, copied unchanged.
  { ignores: ["supervisor/console/terminal/xterm.mjs"] },
  require("@eslint/js").configs.recommended,
  { rules: { eqeqeq: ["error", "smart"], "no-var": "error", "prefer-const": "error" } },
  { files: ["supervisor/console/**"], languageOptions: { globals: browser } },
  { ignores: ["supervisor/console/**"], languageOptions: { globals: nodeBuiltin } },
  // These tests also pass functions to the browser.
  { files: ["chaos-tests/system/console/**"], languageOptions: { globals: browser } },
];
