// A person who opens the page that `atoll login` has named. Prints the text of the last page.
//   node person.js URL NAME
const { signIn, withPage } = require("./browser");

const [url, name] = process.argv.slice(2);
withPage([], ["--ignore-certificate-errors"], async (page) => {
  await page.goto(url);
  const isDevice = url.includes("user_code");
  if (isDevice) await page.click("button:text('Continue')");
  await signIn(page, name);
  await (isDevice ? page.waitForSelector("text=Sign-in Success") : page.waitForURL("http://127.0.0.1:*/callback*"));
  return page.innerText("body");
});
