// Opens the page of metrics-port in happy-dom, which runs its script but lays out nothing, and reads the text.
"use strict";

const net = require("net");
const { Browser } = require("happy-dom");

// The page only lists commands that were used while it was open.
async function main([url, port]) {
  const client = net.connect(port, "127.0.0.1").resume();
  const settings = {
    enableJavaScriptEvaluation: true,
    suppressInsecureJavaScriptEnvironmentWarning: true,
    handleDisabledFileLoadingAsSuccess: true,
  };
  const browser = new Browser({ settings });
  const page = browser.newPage();
  await page.goto(url);
  const text = (id) => page.mainFrame.document.getElementById(id).textContent.trim();
  const deadline = Date.now() + 60000;
  const expected = { "verdict-title": /^Healthy$/, rate: /^[\d.]/, memory: /B$/, keys: /^1$/, commands: /SET/ };
  const missing = () => Object.keys(expected).filter((id) => !expected[id].test(text(id)));
  while (missing().length > 0 && Date.now() < deadline) {
    client.write("SET a 1\r\n");
    await new Promise((wake) => setTimeout(wake, 50));
  }
  client.destroy();
  for (const id of missing()) throw new Error(`${id} shows: ${text(id)}`);
  const errors = page.virtualConsolePrinter.readAsString();
  if (errors !== "") throw new Error(errors);
  await browser.close();
  console.log("all is well");
}

main(process.argv.slice(2)).catch((error) => {
  console.error(error);
  process.exit(1);
});
