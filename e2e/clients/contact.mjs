// Opens the web UI while mini is the only node. Then studio joins, mini fails, and finally studio fails too.
// The script prints the step that it has reached, and the test makes the next thing happen.
import assert from 'node:assert/strict'
import { assertAbsent, expect, launch } from './browser.mjs'
import { expectNoFlaws, watch } from './checks.mjs'

const { LINK: link, SHOTS: shots } = process.env
const browser = await launch('--no-proxy-server')
const page = await browser.newPage({ viewport: { width: 1280, height: 800 } })
const views = ['', 'nodes', 'nodes/studio', 'models', 'models/story%3Alatest', 'requests', 'faults', 'chat', 'access', 'settings']
const warning = page.locator('#contact')
/** @type {string[]} */
const problems = []
watch(page, problems)

/** @param {string} name */
const click = (name) => page.getByRole('button', { name, exact: true }).click()

/** @param {string} view */
const open = (view) => page.evaluate((view) => new Promise((drawn) => {
  addEventListener('hashchange', drawn, { once: true })
  location.hash = location.hash === '#/' + view ? '#' + view : '#/' + view
}).then(() => {}), view)

async function signIn() {
  await page.goto(link)
  await click('Get my API key')
  await click('Open OllamaMax')
  await page.getByText('Connected to mini').waitFor()
  await page.waitForFunction(() => [...document.fonts].some((font) => font.status === 'loaded')) // the last file
  await open('access')
  await page.locator('.people').waitFor()
}

async function aRefreshFails() {
  await page.route('**/api/v1/users', (route) => route.abort())
  await warning.getByText('Part of this view is out of date.').waitFor()
  await page.unrouteAll()
  await warning.waitFor({ state: 'hidden' })
}

async function failOverToANewNode() {
  console.log('step: open')
  await page.locator('iframe').waitFor({ state: 'attached' })
  await page.frameLocator('iframe').locator('meta[name=nodes][content*=" "]').waitFor({ state: 'attached' })
  console.log('step: joined')
  await page.getByText('Connected to studio').waitFor()
  await open('chat')
  await page.getByLabel('Model').selectOption('story')
  await page.getByLabel('Message').fill('Hello')
  await click('Send')
  await page.getByText('first token after').waitFor()
  await warning.waitFor({ state: 'hidden' })
}

/** Nothing of this was used while mini, which served the files, was up. */
async function everythingStillLoads() {
  for (const [view, part] of [['settings', '.set'], ['nodes/studio/logs', '.log-entries'], ['nodes/studio', '.about'], ['models', '.matrix']]) {
    await open(view)
    await page.locator(part).first().waitFor()
  }

  await page.evaluate(async () => {
    const text = (await import('./markdown.js')).markdown(() => '')
    text.el.id = 'sample'
    document.body.append(text.el)
    text.show('$$x^2$$\n\n```python\nimport os # TODO\n```', [], true)
  })
  for (const part of ['math', '.is-kwd', '.is-err']) await page.locator('#sample ' + part).waitFor()
  await page.locator('#sample').evaluate((sample) => sample.remove())
}

async function aRowStaysOpen() {
  const recent = /\/api\/v1\/requests\?recent/
  const row = page.locator('.reqs .finished')
  await page.route(recent, (route) => route.abort()) // so that the row comes from the history first
  await open('requests') // for the first time, although the node with its files has failed
  await row.getByRole('button', { name: 'Details' }).click()
  await page.getByText('Routed to studio').waitFor()
  await page.unrouteAll()
  await page.locator('.reqs .finished[data-key^="studio "]').waitFor()
  await expect(page.getByText('Routed to studio'), 'the row has closed').toBeVisible()
  await page.locator('.plots').waitFor()
}

async function loseContact() {
  await open('nodes')
  await page.locator('.list tr', { hasText: 'mini' }).getByText('Unreachable').waitFor()
  await page.locator('.list tr', { hasText: 'studio' }).getByRole('button', { name: 'Reserve…' }).click()
  console.log('step: moved')
  await page.getByRole('dialog').getByText('this dialog may be out of date').waitFor()
  if (shots) await page.screenshot({ path: `${shots}/lost-dialog.png` })
  await click('Cancel')
  for (const view of views) {
    await open(view)
    await expect(warning, view).toHaveText(/Connection lost\. What you see is from \d\d:\d\d/, { useInnerText: true })
    await assertAbsent(page.getByText(/Healthy|is healthy|No active faults|Connected to/).filter({ visible: true }), view)
  }
  await open('')
  for (const width of [390, 1280]) {
    await page.setViewportSize({ width, height: 800 })
    if (shots) await page.screenshot({ path: `${shots}/lost-${width}.png` })
    await expectNoFlaws(page, `at ${width}`)
  }
  console.log('step: lost')
  await warning.waitFor({ state: 'hidden' })
  await page.getByText('Connected to mini').waitFor() // which the UI last knew to be down
}

try {
  for (const step of [signIn, aRefreshFails, failOverToANewNode, aRowStaysOpen, everythingStillLoads, loseContact]) await step()
  assert.deepEqual(problems, [])
} catch (problem) {
  console.log(problems, (await page.locator('body').innerText()).replace(/\s+/g, ' '))
  throw problem
} finally {
  await browser.close()
}
