// Unit tests of src/spectext.ts and src/sensitive.ts. "build check" runs them.

import assert from "node:assert/strict";
import { hideSecrets, looksSecret } from "../src/sensitive";
import { exactSize, interval, quoted, splitVariable } from "../src/spectext";

assert.equal(quoted(["sh", "-c", "echo it's $A", "", "a=b"]), `sh -c 'echo it'\\''s $A' '' a=b`);
assert.deepEqual(["A=b=\nc", "A"].map(splitVariable), [
  ["A", "b=\nc"],
  ["A", ""],
]);
assert.deepEqual([0, 1e6, 1.5e9, 90e9, 7200e9].map(interval), ["0 s", "1 ms", "1.5 s", "1 min 30 s", "2 h"]);
assert.deepEqual([2 ** 30, 1.5 * 2 ** 30, 123456789].map(exactSize), ["1 GiB", "1536 MiB", "123456789 B"]);

for (const text of ["MYSQL_PWD=x", "URL=db://a:b@c", "mysqladmin ping -px", "redis-cli -a x", "curl -u a:b host"]) {
  assert(looksSecret(text), text);
}
for (const text of ["AUTHOR=x", "curl -f http://a:80/", "pg_isready -U app", "server -p 80 --port 80"]) {
  assert(!looksSecret(text), text);
}

// Each line of the preview starts with its operation. The values in brackets must be hidden.
const preview = ` keycloak:
   image: keycloak
   command:
     - ["--password"]
     - [hunter2]
   entrypoint:
     - sh
   environment:
     CERT_KEY: [|]
-      [first]
+      [other: first]
 
       [second]
     NOTE: visible
-    TOKEN: [old]
+    TOKEN: [new]
   secrets:
     - password`;
const linesOf = (text: string) => text.split("\n").map((line) => ({ Op: line.slice(0, 1), Text: line.slice(1) }));
const Lines = linesOf(preview.replace(/[[\]]/g, ""));
assert.deepEqual(
  hideSecrets({ Changes: [{ Kind: "service", Name: "keycloak", Action: "update", Lines }] }).Changes?.[0]?.Lines,
  linesOf(preview.replace(/\[.*\]/g, "(hidden)")),
);
