// Builds the page in dist/, which becomes part of the varve binary. The same sources always give the same files.
import { build } from "esbuild";
import { createHash } from "node:crypto";
import { copyFile, mkdir, readdir, readFile, writeFile } from "node:fs/promises";

await mkdir("dist", { recursive: true });
await build({
  entryPoints: { app: "src/app.tsx", style: "src/style.css" },
  outdir: "dist",
  bundle: true,
  minify: true,
  format: "esm",
  target: "es2022",
  jsx: "automatic",
  jsxImportSource: "preact",
  legalComments: "eof",
});
await copyFile("src/index.html", "dist/index.html");
await copyFile("src/icon.svg", "dist/icon.svg");

// A Go test compares this hash with the sources. So it finds an old dist/ without Node.js.
const sources = ["build.mjs", "package-lock.json", ...(await readdir("src")).sort().map((name) => `src/${name}`)];
const sum = createHash("sha256");
for (const name of sources) sum.update(name).update(await readFile(name));
await writeFile("dist/sources.sha256", sum.digest("hex") + "\n");
