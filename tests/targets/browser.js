// Runs src/browser.rs without any import, as a page would: node browser.js FILE.wasm
const assert = require("node:assert/strict");
const { webcrypto } = require("node:crypto");
const { readFileSync } = require("node:fs");

const compiled = new WebAssembly.Module(readFileSync(process.argv[2]));
const newPage = () => new WebAssembly.Instance(compiled).exports;

const epochs = webcrypto.getRandomValues(new BigUint64Array(2));
assert.equal(newPage().edit_in_two_tabs(...epochs), 3);

for (const name of ["random", "fresh", "load"]) {
  assert.throws(newPage()[name], WebAssembly.RuntimeError, `${name} must panic: each page would get the same epoch`);
}
