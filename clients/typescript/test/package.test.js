import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdir, mkdtemp, readFile, rm, symlink, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { test } from "./deadline.js";

const run = promisify(execFile);
const require = createRequire(import.meta.url);
const CLIENT = fileURLToPath(new URL("..", import.meta.url));
const ROOT = join(CLIENT, "../..");
const LICENCES = ["LICENSE-APACHE", "LICENSE-MIT"];

test("require and import load the same objects", async () => {
  for (const name of ["horolog", "horolog/testing"]) {
    const { __esModule, ...imported } = await import(name);
    assert.deepEqual(imported, { ...require(name) });
  }
});

test("bundlers get an ES module", async () => {
  const code = 'import "horolog/testing"; import "horolog"; console.log(import.meta.resolve("horolog"))';
  const { stdout } = await run("node", ["--conditions=module", "--input-type=module", "-e", code], { cwd: CLIENT });
  assert.match(stdout, /dist\/esm\/index\.js/);
});

test("both module systems have types", async (t) => {
  const project = await mkdtemp(join(tmpdir(), "horolog-types-"));
  t.after(() => rm(project, { recursive: true }));
  await mkdir(join(project, "node_modules"));
  await symlink(CLIENT, join(project, "node_modules/horolog"));
  const code = `import { Worker } from "horolog"; import { FakeClient } from "horolog/testing";
    new Worker(new FakeClient());`;
  for (const file of ["a.cts", "b.mts"]) await writeFile(join(project, file), code);
  const types = ["--typeRoots", join(CLIENT, "node_modules/@types"), "--types", "node"];
  const options = ["--noEmit", "--strict", "--module", "node16", ...types, "a.cts", "b.mts"];
  await run(join(CLIENT, "node_modules/.bin/tsc"), options, { cwd: project });
});

test("the packages from this folder and from git have every entry point and both licences", async () => {
  for (const cwd of [CLIENT, ROOT]) {
    const { main, types, exports, typesVersions } = require(join(cwd, "package.json"));
    const entryPoints =
      JSON.stringify([main, types, exports, typesVersions]).match(/(?<=")\.\/[^"]*dist\/[^"]*/g) ?? [];
    const { stdout } = await run("npm", ["pack", "--dry-run", "--json"], { cwd });
    const files = JSON.parse(stdout)[0].files.map((/** @type {any} */ { path }) => `./${path}`);
    const marker = main.replace("index.js", "package.json");
    for (const file of [marker, ...entryPoints, ...LICENCES.map((name) => `./${name}`)]) {
      assert.ok(files.includes(file), `${file} in ${cwd}`);
    }
  }
  for (const name of LICENCES) assert.deepEqual(await readFile(join(CLIENT, name)), await readFile(join(ROOT, name)));
});

test("the manifest for git installs matches this one", () => {
  const [root, own] = [ROOT, CLIENT].map((folder) => require(join(folder, "package.json")));
  for (const field of ["name", "version", "engines", "main", "types", "exports", "typesVersions", "dependencies"]) {
    assert.equal(JSON.stringify(root[field]).replaceAll("/clients/typescript", ""), JSON.stringify(own[field]));
  }
});
