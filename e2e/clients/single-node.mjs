// Walks through all views, and looks for the terms that mean something only with several nodes.
import assert from 'node:assert/strict'
import { eventually, expect, launch } from './browser.mjs'
import { checkLooks, watch } from './checks.mjs'

const { LINK: link, NODES: nodeCount } = process.env
const isSingle = nodeCount === '1'
const browser = await launch()
const page = await browser.newPage()
const problems = []

const terms = { quorum: /quorum|voter|leader/i, replicas: /replica/i, lending: /\blen[dt]/i, wake: /wake/i }

/** Each view, the texts that show that it is complete, and the terms that it has with two nodes. */
const views = [
  ['', ['Active requests'], []],
  ['nodes', ['Add a node'], ['replicas']],
  ['nodes/studio', ['Unavailable hours'], ['quorum', 'replicas', 'lending', 'wake']],
  ['models', ['Suggest models'], ['replicas']],
  ['models/story%3Alatest', ['Digest'], ['replicas']],
  ['requests', ['No requests are running.'], []],
  ['faults', ['The timeline'], []],
  ['chat', ['like to ask'], []],
  ['access', ['Invite a user'], []],
  ['settings', ['Unavailable hours', 'more settings'], ['quorum', 'replicas', 'lending', 'wake']],
]

/** @type {(name: string) => Promise<void>} */
const click = (name) => page.getByRole('button', { name, exact: true }).click()

/** @type {(view: string, ...texts: string[]) => Promise<void>} */
async function open(view, ...texts) {
  await page.evaluate((view) => { location.hash = '#/' + view }, view)
  const main = page.locator(`main.v-${view.split('/')[0] || 'overview'}`)
  for (const text of texts) await main.getByText(text).first().waitFor()
}

/** Folded text counts too. @type {(selector: string, want: string[]) => Promise<void>} */
async function hasTerms(selector, want) {
  await page.locator(selector).waitFor() // a dialog that is not yet open has no terms
  await eventually(async () => {
    const text = await page.locator(selector).textContent()
    const got = Object.keys(terms).filter((name) => terms[name].test(text))
    assert.deepEqual(got, want, `${page.url()}: got the terms [${got}], want [${want}] in: ${text}`)
  })
}

async function allViews() {
  await expect(page.getByText('Add a node'), 'want "Add a node" on the Overview only with one node').toHaveCount(isSingle ? 1 : 0)

  for (const [view, texts, withTwoNodes] of views) {
    await open(view, ...texts)
    await hasTerms('main', isSingle ? [] : withTwoNodes)
  }
}

async function dialogsOfAModel() {
  await open('models/story%3Alatest', 'Digest')
  await click('Delete…')
  await hasTerms('dialog', [])
  await click('Cancel')

  await click('Preload…')
  await hasTerms('dialog', [])
  await page.getByRole('checkbox').check()
  await click('Save')
  await page.locator('.facts div', { hasText: /Preload\s*on/ }).waitFor()
  await hasTerms('main', [])

  await open('models', 'preloaded')
  await hasTerms('main', [])
  await checkLooks(page, 'single-models', 'main')
}

async function aSettingThatIsSet() {
  const change = { name: 'models.replicas', value: '3' }
  await page.evaluate(async (change) => (await import('./feed.js')).call('PATCH', '/api/v1/cluster/config', change), change)
  await page.reload()
  await open('settings', 'Default replicas per model')
}

async function aLongReservation() {
  await open('nodes/studio', 'Unavailable hours')
  await click('Reserve…')
  await page.getByLabel('Duration').selectOption('3 days')
  await page.getByText('ollamamax drain studio --for 3d').waitFor()
  await checkLooks(page, 'single-reserve', 'dialog')
  await click('Reserve node')
  await page.getByText('reserved until').waitFor()

  const until = () => page.evaluate(async () => (await import('./feed.js')).self().reserved_until)
  const hours = async () => Math.round((Date.parse(await until()) - Date.now()) / 3_600_000)
  await expect.poll(hours, 'the hours of the reservation').toBe(72)
  await click('End reservation')
  await page.getByRole('button', { name: 'Reserve…' }).waitFor()
}

try {
  watch(page, problems)
  await page.goto(link)
  await page.locator('.shelf').waitFor()

  const steps = isSingle ? [allViews, dialogsOfAModel, aSettingThatIsSet, aLongReservation] : [allViews]
  for (const step of steps) await step()
  assert.deepEqual(problems, [])
} finally {
  await browser.close()
}
