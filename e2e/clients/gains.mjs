// Follows each of the Overview's gains to its requests, in a real browser.
import assert from 'node:assert/strict'
import { expect, launch } from './browser.mjs'
import { checkLooks, watch } from './checks.mjs'

const { STUDIO: studio } = process.env
const keys = JSON.parse(process.env.KEYS)
const browser = await launch('--no-proxy-server')
const page = await browser.newPage()
/** @type {string[]} */
const problems = []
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
const expectFigures = (want) => expect(page.locator('.gain')).toHaveText(want)

/** The connection of the chat's first request ends in the middle of the response. */
async function chatWithFailover() {
  const body = JSON.stringify({ message: { content: 'Once upon' } }) + '\n'
  await page.route('**/api/chat', (route) => route.fulfill({ body }), { times: 1 })
  await page.evaluate(async () => {
    const { Writing } = await import('./chat-stream.js')
    const request = { model: 'small', messages: [{ role: 'user', content: 'Hello' }] }
    await new Writing({ text: '', thoughts: '', seams: [] }, request, () => {}).run()
  })
}

try {
  await signIn(keys.guest)
  await page.getByText('None of this has happened for your requests in the last 7 days.').waitFor()
  await expect(page.locator('.gains :is(a, b)'), 'want sentences, and no figures or links, while all counts are zero').toHaveCount(0)
  await checkLooks(page, 'no-gains', '.gains')
  await chatWithFailover()
  await page.reload()
  await expectFigures(['0 long prompts', '1 response survived a failure', '1 request ran on another node'])
  await expect(page.locator('.gains a'), 'want no link for a zero').toHaveCount(2)

  await signIn(keys.admin)
  await expectFigures(['6 long prompts were kept whole', '1 response survived a failure', '4 requests ran on another node'])
  await checkLooks(page, 'gains', '.gains')
  for (const count of [6, 4, 1]) {
    await page.evaluate(() => { location.hash = '#/' })
    await page.locator('.gains').getByRole('link', { name: new RegExp(`^${count} `) }).click()
    await page.getByText(`${count} in the last 7 days`).waitFor()
    await expect(page.locator('.reqs .finished')).toHaveCount(count)
  }
  await checkLooks(page, 'gain', '.found .scroll')
  assert.deepEqual(problems, [])
} finally {
  await browser.close()
}
