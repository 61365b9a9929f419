// A laptop has the web UI of desk open by its MagicDNS name and by its LAN address. Then it leaves home, and desk fails.
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { createServer } from 'node:http'
import { setTimeout as pause } from 'node:timers/promises'
import { expect, launch } from './browser.mjs'
import { checkLooks, watch } from './checks.mjs'

const { LINK: link, HOME: home } = process.env
const browser = await launch('--no-proxy-server', '--host-resolver-rules=MAP desk.tail1234.ts.net 100.101.7.1')
const problems = [], overheard = []

const stranger = createServer(({ url, headers }, response) => {
  overheard.push({ url, host: headers.host, secret: headers.authorization ?? headers['x-page-half'] })
  response.writeHead(200, { 'Access-Control-Allow-Origin': '*', 'Access-Control-Allow-Headers': 'Authorization,Content-Type' })
  response.end('{"node_id": "stranger"}')
}).listen(11435, '0.0.0.0')

const click = (page, name) => page.getByRole('button', { name, exact: true }).click()

async function open(url, cookies = []) {
  const page = await browser.newPage({ storageState: { cookies, origins: [] } })
  watch(page, problems)
  await page.goto(url)
  return page
}

async function signIn(page, key) {
  await page.getByLabel('Your key').fill(key)
  await click(page, 'Sign in')
  await page.getByLabel('Model').selectOption('story')
}

async function acceptInvitation() {
  const page = await open(link)
  await click(page, 'Get my API key')
  const key = await page.locator('#key').textContent()
  await page.getByText('Open as Web App').waitFor()
  await page.getByText('Open WebUI', { exact: true }).click()
  await expect(page.locator('details[open] code').first()).toHaveText(/\/key\/OPEN_WEBUI_KEY/)
  await checkLooks(page, 'welcome', 'main')

  await click(page, 'Open OllamaMax')
  await page.getByText('Connected to desk').waitFor()
  const cookies = await page.context().cookies()
  await page.close()
  return { key, cookies }
}

/** An iPhone's home screen icon gets the browser's cookies, but none of its other storage. */
async function openAsIcon(key, cookies) {
  const page = await open(new URL('./#/chat', link).href, cookies)
  await page.getByText('needs your key once').waitFor()
  await checkLooks(page, 'icon', 'main')
  await signIn(page, key)

  await page.reload()
  await page.getByLabel('Model').selectOption('story')
  return page
}

try {
  const { key, cookies } = await acceptInvitation()
  const byName = await openAsIcon(key, cookies)
  const byAddress = await open('http://10.11.43.1:11435/ui/#/chat')
  await signIn(byAddress, key)

  // A page loads this script in the background. If it is late, the stranger's response is run instead, and is a syntax error.
  await byAddress.waitForFunction(() => window.temml !== undefined)

  console.log('need lose desk.')
  while (!existsSync(home + '/away')) await pause(50)

  const body = JSON.stringify({ model: 'story', prompt: 'Hello', stream: false })
  const response = await fetch('http://127.0.0.1:11434/api/generate', { method: 'POST', body })
  assert.match(await response.text(), /"done":true/)

  for (const page of [byName, byAddress]) {
    await page.getByText('Connected to nas').waitFor()
    await page.getByLabel('Message').fill('Hello')
    await click(page, 'Send')
    await page.getByText('first token after').waitFor()
  }

  assert.notDeepEqual(overheard, [], 'nobody has tried the LAN addresses')
  assert.deepEqual(overheard.filter((request) => request.secret), [])
  assert.deepEqual(problems, [])
} catch (problem) {
  for (const page of browser.contexts().flatMap((context) => context.pages())) console.log(page.url(), await page.locator('body').innerText())
  console.log(problems, overheard)
  throw problem
} finally {
  stranger.close().closeAllConnections()
  await browser.close()
}
