// Follows each of the Overview's gains to its requests, in a real browser.
import assert from 'node:assert/strict'
import { chromium } from 'playwright-core'
import { checkLooks, watch } from './checks.mjs'

const { BROWSER: executablePath, STUDIO: studio } = process.env
const keys = JSON.parse(process.env.KEYS)
const browser = await chromium.launch({ executablePath, args: ['--no-sandbox', '--no-proxy-server'] })
const page = await browser.newPage()
/** @type {string[]} */
const problems = []
page.setDefaultTimeout(60_000)
watch(page, problems)

/** @type {(key: string) => Promise<void>} */
async function signIn(key) {
  await page.goto(studio + '/ui/')
  await page.getByText('Connected to studio').waitFor()
  await page.evaluate(async (key) => (await import('./feed.js')).signIn(key), key)
  await page.reload()
  await page.getByRole('button', { name: 'Sign out' }).waitFor()
}

/** @type {(want: string[]) => Promise<void>} */
async function expectFigures(want) {
  await page.locator('.gains').waitFor()
  assert.deepEqual(await page.locator('.gains dd').allInnerTexts(), want)
}

/** The connection of the chat's first request ends in the middle of the response. */
async function chatWithFailover() {
  const body = JSON.stringify({ message: { content: 'Once upon' } }) + '\n'
  await page.route('**/api/chat', (route) => route.fulfill({ body }), { times: 1 })
  await page.evaluate(async () => {
    const { Writing } = await import('./chat-stream.js')
    await new Writing({ text: '', thoughts: '', seams: [] }, 'small', [{ role: 'user', content: 'Hello' }], () => {}).run()
  })
}

try {
  await signIn(keys.guest)
  await expectFigures(['0', '0', '0'])
  await chatWithFailover()

  await signIn(keys.admin)
  await expectFigures(['6 requests', '1 request', '4 requests'])
  await checkLooks(page, 'gains', '.gains')
  for (const count of [6, 4, 1]) {
    await page.evaluate(() => { location.hash = '#/' })
    await page.locator('.gains').getByRole('link', { name: `${count} request` }).click()
    await page.getByText(`${count} in the last 7 days`).waitFor()
    assert.equal(await page.locator('.reqs .finished').count(), count)
  }
  await checkLooks(page, 'gain', '.found .scroll')
  assert.deepEqual(problems, [])
} finally {
  await browser.close()
}
