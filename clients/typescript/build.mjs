/**
 * Builds `dist` if it is out of date. npm runs this as `prepare`, also when it installs from a folder or from git.
 *
 * Node.js loads `dist/cjs` for both `require` and `import`, the latter through a thin ES module, so that a process has
 * one copy of each class and of the trace context. Bundlers load `dist/esm` for both.
 */

import { execSync } from "node:child_process";
import { existsSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

const ENTRY_POINTS = ["index", "testing"];
/** Written last, so its time is that of the latest complete build. */
const STAMP = "dist/cjs/package.json";

process.chdir(fileURLToPath(new URL(".", import.meta.url)));

/** Runs a command with its output on standard error, which keeps `npm pack --json` parseable. */
function run(/** @type {string} */ command) {
  execSync(command, { stdio: ["ignore", 2, 2] });
}

function isCurrent() {
  const inputs = ["build.mjs", "tsconfig.json", "src", ...readdirSync("src").map((name) => `src/${name}`)];
  return existsSync(STAMP) && inputs.every((input) => statSync(input).mtimeMs <= statSync(STAMP).mtimeMs);
}

// npm installs no dependencies for a folder that it links. The options override those inherited from that command.
if (!existsSync("node_modules/typescript")) {
  run("npm ci --prefix . --global=false --dry-run=false --include=dev --include=optional --ignore-scripts --no-audit");
}

if (!isCurrent()) {
  const tsc = "node node_modules/typescript/bin/tsc -p tsconfig.json";
  rmSync("dist", { recursive: true, force: true });
  run(`${tsc} --outDir dist/esm --declaration false`);
  run(`${tsc} --outDir dist/cjs --module commonjs --moduleResolution bundler`);
  for (const name of ENTRY_POINTS) {
    for (const extension of ["mjs", "d.mts"]) {
      writeFileSync(`dist/cjs/${name}.${extension}`, `export * from "./${name}.js";\n`);
    }
  }
  writeFileSync("dist/esm/package.json", '{ "type": "module" }\n');
  writeFileSync(STAMP, '{ "type": "commonjs" }\n');
}
