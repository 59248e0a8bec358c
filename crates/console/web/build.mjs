// Builds the console into ../dist. A file is written only if it changed, because a newer file makes cargo recompile.

import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { build } from "esbuild";

const dist = resolve("../dist");
const assets = join(dist, "assets");

const { outputFiles, metafile } = await build({
  entryPoints: { console: "src/main.tsx", icon: "src/icon.svg" },
  outdir: assets,
  assetNames: "[name]",
  loader: { ".woff2": "file", ".svg": "copy" },
  bundle: true,
  minify: true,
  format: "esm",
  target: ["chrome123", "firefox121", "safari17.5"],
  legalComments: "none",
  metafile: true,
  write: false,
});

const files = new Map(outputFiles.map((file) => [file.path, Buffer.from(file.contents)]));
files.set(join(dist, "index.html"), readFileSync("src/index.html"));
files.set(join(assets, "licences.txt"), Buffer.from(licences(Object.keys(metafile.inputs))));

for (const [path, bytes] of files) {
  mkdirSync(dirname(path), { recursive: true });
  if (!readFileSync(path, { flag: "a+" }).equals(bytes)) writeFileSync(path, bytes);
}
for (const name of readdirSync(assets)) {
  if (!files.has(join(assets, name))) rmSync(join(assets, name));
}

/** The licence texts of the packages that these source files belong to. */
function licences(inputs) {
  const dirs = new Set(inputs.flatMap((input) => input.match(/^.*node_modules\/(@[^/]+\/)?[^/]+/)?.[0] ?? []));
  const notices = [...dirs].sort().map((dir) => {
    const { name, version, license } = JSON.parse(readFileSync(join(dir, "package.json"), "utf8"));
    const file = readdirSync(dir).find((entry) => /^licen[cs]e/i.test(entry));
    if (!file) throw new Error(`${name} has no licence file, so it cannot be part of the console`);
    return `${name} ${version} (${license})\n\n${readFileSync(join(dir, file), "utf8").trim()}\n`;
  });
  return ["The Duolog console contains the following packages.\n", ...notices].join(`\n${"=".repeat(80)}\n`);
}
