// Reads the views of models and nodes on studio. tower has alpha and beta, studio has gamma, and each has the model "both".
// The alias helper lists alpha. PROVIDER is an engine outside the cluster that has beta.
import assert from 'node:assert/strict'
import { eventually, expect, launch } from './browser.mjs'
import { checkLooks, hideDoctorsFindings, watch } from './checks.mjs'

const { LINK: link, TOWER: tower, ENGINE: engine, PROVIDER: provider } = process.env
const browser = await launch()
const page = await browser.newPage()
const problems = []
const main = page.locator('main'), dialog = page.locator('dialog[open]')

const button = (name) => page.getByRole('button', { name, exact: true })
const row = (name) => main.locator('tr', { has: page.getByRole('link', { name, exact: true }) })
const open = (path) => page.evaluate((path) => { location.hash = '#/' + path }, path)

/** @type {(name: string) => Promise<void>} */
const looks = (name) => checkLooks(page, name, 'main, dialog[open]', { wide: 1280 })

/** @type {(action: string, body?: object) => Promise<void>} */
async function onTower(action, body = {}) {
  const response = await fetch(new URL('/api/v1/nodes/tower/' + action, link), { method: 'POST', body: JSON.stringify(body) })
  assert(response.ok, await response.text())
}

/** Calls the API with the page's session. @type {(method: string, path: string, body?: object) => Promise<any>} */
const call = (...request) => page.evaluate(async (request) => (await import('./feed.js')).call(...request), request)

/** @type {(model: string) => import('playwright-core').Locator} */
const chatOption = (model) => page.getByLabel('Model', { exact: true }).getByRole('option', { name: model, exact: true })

/** @type {(path: string, selector: string, text: string) => () => Promise<void>} */
const address = (path, selector, text) => async () => {
  await open('faults')
  await open(path)
  await expect(main.locator(selector)).toContainText(text)
}

async function aliasesAfterAReload() {
  await open('models/alpha:latest')
  await page.reload()
  await button('Delete…').click()
  await expect(dialog).toContainText('These aliases can no longer use it: helper.')
}

async function updatesWithoutARegistry() {
  await open('models')
  await button('Check for updates').click()
  await expect(dialog.getByRole('heading')).toHaveText('Could not check 4 models for updates')
  await expect(dialog).toContainText('Check that studio can reach the registry')
  await dialog.getByText('Details').click()
  await expect(dialog.getByText('alpha, beta, both, gamma')).toBeVisible()
  await looks('updates-failed')
}

/** @type {(cause: string, replica: string) => Promise<void>} */
async function everyViewSays(cause, replica) {
  for (const path of ['', 'nodes', 'models', 'nodes/tower']) {
    await open(path)
    await expect(main, `the view #/${path}`).toContainText(`alpha and beta are unavailable, because ${cause}.`)
  }
  await expect(row('alpha')).toContainText('Unavailable')
  await expect(row('both')).toContainText('Available on studio')

  await open('models/alpha:latest')
  await expect(main).toContainText(`alpha is unavailable, because ${cause}.`)
  await expect(row('tower')).toContainText(replica)
  await expect(button('Load')).toHaveCount(0)
  await expect(main).not.toContainText('ollamamax')

  await open('models/both:latest')
  await expect(button('Load')).toBeVisible()
  await expect(main).not.toContainText('unavailable')
}

/** @type {(note: string) => Promise<void>} */
async function offersNoReplica(note) {
  await open('models')
  await expect(page.getByRole('columnheader', { name: 'tower' })).toContainText(note)
  await expect(button('Add replica of gamma on tower')).toHaveCount(0)
}

async function reserved() {
  await onTower('reserve', { for: '1h' })
  await everyViewSays('tower is reserved', 'Node reserved')
  for (const path of ['nodes', 'nodes/tower', 'models', 'models/alpha:latest']) {
    await open(path)
    await looks('reserved-' + path.replace(/\W/g, '-'))
  }
}

async function servedByAFallbackProvider() {
  await call('POST', '/api/v1/engines', { url: provider, name: 'spare', reserve: true })
  try {
    await eventually(() => call('POST', '/api/generate', { model: 'beta', prompt: 'Hello', stream: false }))
    await open('chat')
    await expect(chatOption('beta')).toHaveCount(1)
    await open('nodes/tower')
    await expect(main).toContainText('alpha is unavailable, because tower is reserved.')
    await expect(row('beta')).toContainText('Available from a fallback provider')
    await open('models/beta:latest')
    await expect(main).toContainText('a fallback provider gets its requests')
    await expect(button('Load')).toHaveCount(0)
    await looks('fallback-model')
  } finally {
    await call('DELETE', '/api/v1/engines/studio%2Fspare')
  }
}

/** The node lists a model for 20 seconds after its last replica has stopped serving. */
async function aliasLeavesTheChat() {
  await open('chat')
  await expect(chatOption('helper')).toHaveCount(1)
  await onTower('reserve', { for: '1h' })
  await expect(chatOption('alpha')).toHaveCount(0)
  await expect(chatOption('helper')).toHaveCount(0)
}

async function drainedWhileTheDialogIsOpen() {
  await onTower('undrain')
  await open('models')
  await button('Add replica of gamma on tower').click()
  await onTower('drain?force=true')
  await expect(main).toContainText('drained')
  await dialog.getByRole('button', { name: /^Copy/ }).click()
  await expect(page.locator('#say')).toHaveText('tower cannot get a replica of gamma now, because it is drained.')
}

async function acceptedOffer() {
  await onTower('undrain')
  await open('')
  await page.getByRole('button', { name: /^Copy 100 MB for failover…$/ }).click()
  await dialog.getByRole('button', { name: /^Copy/ }).click()
  await expect(main).toContainText(/Copying gamma to tower: \d+ % of 33 MB/)
  await expect(main).toContainText('3 models have only one replica.')
  await looks('overview-copies')
}

async function stoppedEngine() {
  process.kill(engine, 'SIGKILL')
  await everyViewSays('the engine of tower is offline', 'Engine offline')
}

async function deadNode() {
  process.kill(tower, 'SIGKILL')
  await everyViewSays('tower is offline', 'Node offline')
}

/** @type {(path: string, label: string) => () => Promise<void>} */
const leadsToRecovery = (path, label) => async () => {
  await open(path)
  await button(label).click()
  await expect(main.getByRole('link', { name: /^remove/ })).toHaveCount(0)
  await expect(dialog).toContainText('ollamamax recover')
  await expect(button('Remove node')).toHaveCount(0)
}

async function recoveryOnTheOverview() {
  await leadsToRecovery('', 'Recover the cluster…')()
  await looks('recovery-dialog')
  await button('Close').click()
  await looks('overview-no-quorum')
}

async function noPlacementWithoutAQuorum() {
  await open('models/gamma:latest')
  await expect(main).toContainText('Replicas cannot be changed')
  await expect(button('Replicas…')).toHaveCount(0)
}

async function noDeleteWithoutAQuorum() {
  await open('models/gamma:latest')
  await expect(main.locator('h1')).toHaveText('gamma')
  await expect(button('Delete…')).toHaveCount(0)
}

async function noPullWithoutAQuorum() {
  await open('models')
  await expect(main.locator('h1')).toHaveText('Models')
  await expect(button('Pull')).toHaveCount(0)
  await expect(main).toContainText('no model can be pulled')
}

async function noDrainWithoutAQuorum() {
  await open('nodes')
  await expect(button('Reserve…')).toBeVisible()
  await expect(button('Drain')).toHaveCount(0)
}

// Each row leaves the cluster in the state that the next one needs.
const rows = {
  'a model without its tag': address('models/alpha', 'h1', 'alpha'),
  'a model in upper case': address('models/ALPHA:Latest', 'h1', 'alpha'),
  'an unknown model': address('models/nothing', '.not-found', 'There is no model named “nothing”.'),
  'an unknown node': address('nodes/nothing', '.not-found', 'There is no node named “nothing”.'),
  'a long unknown name': () => address('models/' + 'x'.repeat(300), '.not-found', 'xxx')().then(() => looks('not-found')),
  'a malformed model': address('models/100%', '.not-found', 'There is no model named “100%”.'),
  'a malformed node': address('nodes/%E0%A4%A', '.not-found', 'There is no node named “%E0%A4%A”.'),
  'Delete warns of aliases after a reload': aliasesAfterAReload,
  'updates without a registry': updatesWithoutARegistry,
  'the chat drops the alias of an unavailable model': aliasLeavesTheChat,
  'a reserved node': reserved,
  'a fallback provider has the model of a reserved node': servedByAFallbackProvider,
  'no replica for a reserved node': () => offersNoReplica('reserved'),
  'a node is drained while Add replica is open': drainedWhileTheDialogIsOpen,
  'a drained node': () => everyViewSays('tower is drained', 'Node drained'),
  'no replica for a drained node': () => offersNoReplica('drained'),
  'the offer of failover is accepted': acceptedOffer,
  'a stopped engine': stoppedEngine,
  'a dead node': deadNode,
  'the Overview without the voter': recoveryOnTheOverview,
  'Remove without the voter': leadsToRecovery('nodes/tower', 'Remove…'),
  'a model without the voter': noPlacementWithoutAQuorum,
  'Delete without the voter': noDeleteWithoutAQuorum,
  'Pull without the voter': noPullWithoutAQuorum,
  'Drain without the voter': noDrainWithoutAQuorum,
}

try {
  watch(page, problems)
  await hideDoctorsFindings(page)
  await page.goto(link)
  await expect(main).toContainText('2 nodes, 4 models')

  for (const [name, check] of Object.entries(rows)) {
    await check().catch((problem) => problems.push(`${name}: ${problem.message}`))
    await page.keyboard.press('Escape')
  }
  assert(problems.length === 0, problems.join('\n\n'))
} finally {
  await browser.close()
}
