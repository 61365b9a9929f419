// Drains or removes mini, which has the only replicas of coder and poet. Its copies to studio fail, lose their tab, and take long.
import assert from 'node:assert/strict'
import { cpSync } from 'node:fs'
import { assertAbsent, expect, launch } from './browser.mjs'
import { checkLooks, hideDoctorsFindings, watch } from './checks.mjs'

/** @typedef {import('playwright-core').Locator} Locator */

const { LINK: link, VERB: verb, ENGINE: engine, LATER: later, FOLDER: folder } = process.env
const isDrain = verb === 'Drain'
const [past, success] = isDrain ? ['drained', 'Draining mini.'] : ['removed', 'Removed mini.']
const browser = await launch()
const context = await browser.newContext()
const problems = []
let page

const dialog = () => page.getByRole('dialog')
/** @type {(name: string | RegExp) => Locator} */
const button = (name) => dialog().getByRole('button', { name, exact: true })
/** @type {(model: string) => Locator} */
const row = (model) => dialog().locator('tr', { has: page.getByRole('rowheader', { name: model }) })
/** @type {(what: string) => Promise<void>} */
const sees = (what) => expect(page.getByText(what).filter({ visible: true }).first()).toBeVisible()
/** @type {(name: string) => Promise<void>} */
const check = (name) => checkLooks(page, `${past}-${name}`, 'dialog, .unfinished', { wide: 1280 })
/** @type {(kind: string) => Promise<unknown>} */
const setInstallFault = (kind) => fetch(engine + '/_fault', { method: 'POST', body: JSON.stringify({ kind, path: '/api/pull' }) })

/** @type {(url: string) => Promise<void>} */
async function openTab(url) {
  page = await context.newPage()
  watch(page, problems)
  await hideDoctorsFindings(page)
  await page.goto(url)
}

/** @type {(node: string) => Promise<void>} */
async function begin(node) {
  await page.evaluate((node) => { location.hash = '#/nodes/' + node }, node)
  await page.getByRole('main').getByRole('button', { name: isDrain ? 'Drain' : 'Remove…', exact: true }).click()
  await button(verb + ' node').click()
  await sees(node + ' has the only replica of some models')
}

async function anOfflineNodeOffersNoCopy() {
  await page.getByRole('link', { name: 'Nodes', exact: true }).click()
  await expect(page.locator('.nodes tr', { hasText: 'laptop' })).toContainText('Unreachable')
  await begin('laptop')
  await sees('laptop is offline, so nothing can be copied from it.')
  await assertAbsent(button(/^Copy/), 'a copy is offered')
  await check('offline')
  await button('Remove anyway').click()
  await sees('Removed laptop.')
}

async function aCopyFails() {
  await setInstallFault('error500')
  await begin('mini')
  await expect(row('coder')).toContainText(/2\.\d kB/)
  await expect(row('poet')).toContainText(/3\.\d kB/)
  await check('question')

  await button(/^Copy [\d.]+ kB first$/).click()
  await expect(dialog().getByRole('alert')).toContainText(/^replicate \w+:latest to studio: .*stopped.*; also not copied: \w+/)
  await expect(dialog().getByRole('heading')).toHaveText(`mini has not been ${past}`)
  await assertAbsent(page.getByText(success), 'a failure is reported as a success')
  await expect(button(verb + ' anyway')).toBeVisible()
  await check('failed')
}

async function aDrainGoesOnWithoutTheModels() {
  await button('Drain anyway').click()
  await expect(page.getByRole('heading', { level: 1 })).toContainText('is drained.')
  await page.getByRole('button', { name: 'Undrain' }).click()
  await sees('mini accepts requests again.')
  await begin('mini')
}

async function aCopyHangs() {
  await setInstallFault('freeze')
  await button(/^Try again$|^Copy .* first$/).click()
  await expect(dialog().getByRole('heading')).toHaveText('Copying the models of mini')
}

async function aCopyIsStopped() {
  await aCopyHangs()
  await button('Stop copying').click()
  await sees('Stopped copying the models of mini.')
  await expect(page.locator('.unfinished')).toHaveCount(0)
  await begin('mini')
}

async function theTabIsClosed() {
  await aCopyHangs()
  await button('Hide').click()
  await sees('Keep this tab open.')

  await page.close()
  await openTab(new URL('/ui/', link).href)
  await sees(`mini has not been ${past}.`)
  await check('reopened')
}

async function aCopyTakesLong() {
  // A manifest must not come before its blobs.
  for (const part of ['blobs', 'manifests']) cpSync(`${later}/${part}`, `${folder}/${part}`, { recursive: true })
  await page.evaluate(() => { location.hash = '#/nodes/mini' })
  await sees('story')
  await setInstallFault('none')

  await page.getByRole('button', { name: 'Continue…' }).click()
  await button(verb + ' node').click()
  const began = Date.now()
  await button(/^Copy [\d.]+ MB first$/).click()
  await expect(row('story')).toContainText(/[1-9]\d? %to studio/)
  await expect(button(verb + ' anyway')).toBeVisible()
  await check('copying')

  await sees(success)
  assert.ok(Date.now() - began > 30_000, 'the copy was too quick to outlast a time limit')
  await expect(dialog()).toHaveCount(0)
  await expect(page.locator('.unfinished')).toHaveCount(0)
  await page.getByRole('link', { name: 'Nodes', exact: true }).click()
  await expect(page.locator('.nodes tbody tr')).toContainText(isDrain ? [/mini.*Drained/] : ['studio'])
  await expect(page.locator('.nodes tbody tr')).toHaveCount(isDrain ? 2 : 1)
}

try {
  await openTab(link)
  if (!isDrain) await anOfflineNodeOffersNoCopy()
  await aCopyFails()
  if (isDrain) {
    await aDrainGoesOnWithoutTheModels()
    await aCopyIsStopped()
    await aCopyHangs()
    await aDrainGoesOnWithoutTheModels()
  }
  await theTabIsClosed()
  await aCopyTakesLong()
  assert.deepEqual(problems, [])
} catch (error) {
  console.error(await page.locator('body').innerText())
  throw error
} finally {
  await browser.close()
}
