// Uses Settings and a node's page in a real browser. The page is served by studio, and each change must arrive at tower.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { json } from 'node:stream/consumers'
import { eventually, expect, launch } from './browser.mjs'
import { checkLooks, watch } from './checks.mjs'

/** @typedef {import('playwright-core').Locator} Locator */

const { node, admin, operator, markup } = JSON.parse(process.env.GIVEN)
const browser = await launch('--no-proxy-server')
const page = await browser.newPage({ viewport: { width: 1280, height: 900 } })
const dialog = page.getByRole('dialog')
const hours = 'schedule.availability.not_during'
/** @type {string[]} */
const problems = []
watch(page, problems)

/** @type {(name: string, within?: Locator) => Promise<void>} */
const click = (name, within = page) => within.getByRole('button', { name, exact: true }).click()
/** @type {(label: string, within?: Locator) => Locator} */
const input = (label, within = dialog) => within.getByLabel(label, { exact: true })
/** @type {(text: string | RegExp, within?: Locator) => Promise<void>} */
const sees = (text, within = page) => within.getByText(text).first().waitFor()
/** @param {string} path */
const row = (path) => page.locator(`[data-key="${path}"]`)
/** @param {string} view */
const open = (view) => page.goto(`${node}/ui/#/${view}`)

/** @type {(method: string, path: string, body?: object) => Promise<any>} */
async function api(method, path, body) {
  const response = await fetch(`${node}/api/v1/${path}`, { method, headers: { Authorization: 'Bearer ' + admin }, body: JSON.stringify(body) })
  assert(response.ok, `${method} ${path}: ${response.status}`)
  return response.json()
}

const tower = (await api('GET', 'nodes')).nodes.find((n) => n.name === 'tower').id

/** Waits until tower uses a value. @type {(path: string, want: unknown) => Promise<void>} */
async function inEffect(path, want) {
  const read = async () => path.split('.').reduce((section, name) => section[name], (await api('GET', `nodes/${tower}/config`)).config)
  await expect.poll(read, path).toStrictEqual(want)
}

async function submit(label = 'Save') {
  await click(label, dialog)
  await dialog.waitFor({ state: 'hidden' })
}

/** @type {(name: string) => Promise<void>} */
const check = (name) => checkLooks(page, name, 'dialog, .scroll', { phone: 360, wide: 1280 })

/** Runs steps on a page that is too busy to draw itself again. @param {() => Promise<void>} steps */
async function withoutRedrawing(steps) {
  const release = await page.evaluateHandle(() => {
    const original = globalThis.requestAnimationFrame
    const held = []
    globalThis.requestAnimationFrame = (draw) => held.push(draw)
    return () => {
      globalThis.requestAnimationFrame = original
      held.forEach((draw) => globalThis.requestAnimationFrame(draw))
    }
  })
  await steps()
  await release.evaluate((run) => run())
}

/** @param {string} key */
async function signIn(key) {
  await page.getByLabel('Your key').fill(key)
  await click('Sign in')
  await sees('Connected to studio')
}

async function eachSettingStandsOnce() {
  await open('settings')
  await row('api.listen').waitFor()
  await row('fault.healing').getByRole('button').waitFor()
  const { settings } = await api('GET', 'cluster/config')
  await eventually(async () => {
    const paths = await page.locator('dt code').allTextContents()
    assert.deepEqual(paths.filter((path, i) => paths.indexOf(path) !== i), [], 'these stand twice')
    assert.deepEqual(settings.filter(({ name }) => !paths.includes(name)), [], 'these lack a label in settingwords.js')
  })
  await sees('This is set by line', row(hours))
  await expect(row(hours).getByRole('button'), 'the file would override this control').toHaveCount(0)
  await check('settings')
}

async function eachTypeHasItsControl() {
  await click('Edit Self-healing')
  await dialog.getByRole('combobox', { name: 'Self-healing' }).selectOption('repairs need approval')
  await submit()
  await inEffect('fault.healing', 'propose')

  await page.getByRole('switch', { name: 'Speed probes and other background work', checked: true }).click()
  await inEffect('schedule.background_work', false)
  await page.getByRole('switch', { name: 'Speed probes and other background work', checked: false }).click()
  await inEffect('schedule.background_work', true)

  await click('Edit Replace a lost replica after')
  await expect(input('Unit')).toHaveValue('min')
  await input('Replace a lost replica after').fill('1.5')
  await input('Unit').selectOption('h')
  await submit()
  await inEffect('models.repair_after', '1h30m0s')
  await click('Reset Replace a lost replica after')
  await submit('Reset')
  await inEffect('models.repair_after', '10m0s')

  await click('Edit Rate limits and quotas per user')
  await input('Requests per minute').fill('600')
  await input('Tokens per day').fill('2000000')
  await submit()
  await inEffect('access.limits.person', ['600/m', '2000000 tokens/d'])

  await page.getByText('Advanced cluster settings').click()
  await click('Edit Largest request body')
  await expect(input('Largest request body')).toHaveValue('1')
  await input('Largest request body').fill('128')
  await input('Unit').selectOption('B')
  await click('Save', dialog)
  await sees('at least 1024', dialog)
  await input('Unit').selectOption('MB')
  await submit()
  await inEffect('gateway.max_body_bytes', 128e6)
}

async function twoEveningsAndThenAThird() {
  await open('nodes/tower')
  await click('Edit Unavailable hours')
  await click('Save', dialog)
  await sees('Choose at least one day', dialog)
  await input('Tue').check()
  await input('Thu').check()
  await withoutRedrawing(async () => {
    await submit()
    await click('Edit Unavailable hours')
  })
  await input('Sat').check()
  await submit()
  const evenings = ['Tue 18:00-23:00', 'Thu 18:00-23:00', 'Sat 18:00-23:00']
  await inEffect(hours, evenings)

  await click('Edit Unavailable hours')
  await click('Add other hours')
  const second = dialog.getByRole('group', { name: 'Period 2' })
  await input('Sun', second).check()
  await input('From', second).fill('930')
  await input('Until', second).fill('24')
  await check('hours')
  await submit()
  await inEffect(hours, [...evenings, 'Sun 09:30-00:00'])
  await sees('Tue, Thu, Sat 18:00–23:00; Sun 09:30–24:00', row(hours))
}

async function hoursFromTheCommandLineKeepTheirMeaning() {
  await api('PATCH', 'cluster/config', { name: hours, node: 'tower', value: '["Friday – Mon, wed 22:00 - 6:00", 12:00-13:00]' })
  await page.reload()
  await click('Edit Unavailable hours')
  await submit()
  await inEffect(hours, ['Mon 22:00-06:00', 'Wed 22:00-06:00', 'Fri-Sun 22:00-06:00', 'Mon-Sun 12:00-13:00'])
  await click('Edit Unavailable hours')
  await click('Remove period 1')
  await input('From').fill('0')
  await input('Until').fill('24:00')
  await submit()
  await sees('Reserved by owner', page.locator('.head'))
}

async function theOtherControlsOfANode() {
  await page.getByRole('switch', { name: 'Unavailable on battery' }).click()
  await inEffect('schedule.availability.not_on_battery', true)
  await click('Edit Unavailable during games')
  await input('GPU utilization by other programs (%)').fill('60')
  await submit()
  await inEffect('schedule.availability.not_above_gpu_percent', 60)
  for (const wakes of [true, false]) {
    await page.getByRole('switch', { name: 'Wake-on-LAN', checked: !wakes }).click()
    await inEffect('sleep.wake', wakes)
  }
  await click('Edit Always on')
  await input('Always on').selectOption('no, it comes and goes')
  await submit()
  await sees('intermittent', page.locator('.about'))

  await click('Add label')
  await input('Label name').fill('zone')
  await input('Label value').fill(markup)
  await submit('Add')
  await click('Add label')
  await input('Label name').fill('zone')
  await input('Label value').fill('attic')
  await click('Add', dialog)
  await sees('The label zone already exists', dialog)
  await submit('Cancel')
  await inEffect('node.labels', { zone: markup })
  await expect(row('Models')).toHaveText(/large\s.*\s9\.0 GB\s+small\s.*\s700 MB/s, { useInnerText: true })
  await check('node')
}

async function thePageFollowsARenamedNode() {
  await click('Rename…')
  await input('Name').fill('studio')
  await click('Rename', dialog)
  await sees('studio', dialog.getByRole('alert'))
  await input('Name').fill(markup)
  await click('Rename', dialog)
  await sees('letters', dialog.getByRole('alert'))
  await check('rename')
  await input('Name').fill('gaming')
  await submit('Rename')
  await page.getByRole('heading', { name: 'gaming', level: 1 }).waitFor()
  await expect(page).toHaveURL(`${node}/ui/#/nodes/gaming`)
  await sees('Every day 00:00–24:00', row(hours))
}

async function theWebhookCanBeTested() {
  const calls = []
  const server = createServer(async (request, response) => {
    calls.push(await json(request))
    response.end()
  }).listen(0, '127.0.0.1').unref()
  await once(server, 'listening')
  await api('PATCH', 'cluster/config', { name: 'fault.webhook', value: `http://127.0.0.1:${server.address().port}/secret` })
  await open('settings')
  await page.reload()
  await click('Test Webhook')
  await sees('The webhook has accepted a test message.')
  assert.equal(calls.filter((call) => call.text.includes('test message')).length, 1)

  server.close()
  await click('Test Webhook')
  await sees('cannot call the webhook')
  await expect(page.locator('#say')).toHaveText(/cannot call the webhook/)
  await expect(page.locator('#say')).not.toHaveText(/secret/)
  await open('nodes/gaming')
}

async function anOperatorHasNoSuchControls() {
  await click('Sign out')
  await signIn(operator)
  await sees('zone: ' + markup, page.locator('.about'))
  await expect(page.locator('main button')).toHaveText(['Reserve…', 'Drain'])
}

try {
  await open('')
  await signIn(admin)
  await eachSettingStandsOnce()
  await eachTypeHasItsControl()
  await twoEveningsAndThenAThird()
  await hoursFromTheCommandLineKeepTheirMeaning()
  await theOtherControlsOfANode()
  await thePageFollowsARenamedNode()
  await theWebhookCanBeTested()
  await anOperatorHasNoSuchControls()
  assert.deepEqual(problems, [])
} catch (error) {
  console.log(page.url(), await page.locator('body').innerText(), problems)
  throw error
} finally {
  await browser.close()
}
