// A phone accepts an invitation, chats, and closes its browser. Once the inviting node is unplugged, it opens its bookmark.
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { chromium } from 'playwright-core'
import { assertAbsent, compute, expect } from './browser.mjs'
import { expectNoFlaws, watch } from './checks.mjs'
import { resolveByMDNS } from './mdns.mjs'
import { patience } from './patience.mjs'

const { LINK: link, BROWSER: executablePath, WANT: want, HOME: home } = process.env
const problems = []
const namedRequests = []

async function inBrowser(url, use) {
  const args = ['--no-sandbox', '--no-proxy-server']
  const browser = await chromium.launchPersistentContext(home + '/profile', { executablePath, args, viewport: { width: 390, height: 844 } })
  try {
    const page = await browser.newPage()
    page.setDefaultTimeout(patience)
    watch(page, problems)
    page.on('request', (request) => new URL(request.url()).hostname === 'ollamamax.local' && namedRequests.push(request.url()))
    await page.goto(url)
    return await use(page)
  } finally {
    await browser.close()
  }
}

const tap = (page, name) => page.getByRole('button', { name, exact: true }).click()

async function chat(page, message) {
  await page.getByLabel('Model').selectOption('story')
  await page.getByLabel('Message').fill(message)
  await tap(page, 'Send')
  await page.getByText('first token after').waitFor()
}

resolveByMDNS()
const bookmark = await inBrowser(link, async (page) => {
  await tap(page, 'Get my API key')
  const offered = `http://${want}:11435/ui/`
  await expect(page.locator('.bookmark code')).toHaveText(offered, { useInnerText: true })
  await page.getByText('Use other apps', { exact: true }).click()
  await expect(page.locator('.programs code').first()).toHaveText(`http://${want}:11435`, { useInnerText: true })
  await expect(page.locator('.programs code', { hasText: 'docker run' })).toHaveText(/OLLAMA_BASE_URL=http:\/\/10\./)
  if (want !== 'ollamamax.local') await assertAbsent(page.getByText('ollamamax.local'), 'got the name on the page, want only what the admin chose')
  await expectNoFlaws(page, 'welcome')
  await tap(page, 'Open OllamaMax')
  await chat(page, 'The first question')

  const { errors, data } = await (await page.context().newCDPSession(page)).send('Page.getAppManifest')
  assert.deepEqual(errors, [])
  const widthOf = async (file) => (await createImageBitmap(await (await fetch(file)).blob())).width
  assert.equal(await compute(page, widthOf, JSON.parse(data).icons[0].src), 512)
  return offered
})

console.log('need lose desk.')
while (!existsSync(home + '/unplugged')) await pause(50)
const began = Date.now()
await inBrowser(bookmark, async (page) => {
  await page.getByRole('link', { name: 'Chat' }).click()
  await chat(page, 'The second question')
  console.log(`${bookmark} led to a response ${Date.now() - began} ms after the plug was pulled`)
  await tap(page, 'Chat history')
  await page.getByText('The first question').first().waitFor()
})
if (want !== 'ollamamax.local') assert.deepEqual(namedRequests, [], 'requests to a name that any device can claim')
assert.deepEqual(problems, [])
