// Uses Access, Settings and the invitation as people do, in a real browser. The cluster is behind a proxy with a path and another name.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { appendFileSync, writeFileSync } from 'node:fs'
import { expect, launch } from './browser.mjs'
import { expectNoFlaws, watch } from './checks.mjs'

/** @typedef {import('playwright-core').Page} Page */

const { OLLAMAMAX_SHOTS: shots } = process.env
const given = JSON.parse(process.env.GIVEN)
const { node, proxy, admin, hostile, engine, reserve, deskFile, deskProcess, fresh, program, home } = given
const site = proxy.replace('127.0.0.1', 'ai.example') + '/ai'
const browser = await launch('--no-proxy-server', '--host-resolver-rules=MAP ai.example 127.0.0.1')
const wide = { width: 1280, height: 900 }, narrow = { width: 390, height: 844 }
const cloud = 'Allow Ollama’s cloud and fallback providers'
/** @type {string[]} */
const problems = []

/**
 * Opens a browser without a session.
 * @type {(viewport: typeof wide, colorScheme: 'light' | 'dark') => Promise<Page>}
 */
async function device(viewport, colorScheme) {
  const page = await browser.newPage({ viewport, colorScheme })
  watch(page, problems)
  return page
}

/** @type {(page: Page, name: string) => Promise<void>} */
const click = (page, name) => page.getByRole('button', { name, exact: true }).click()
/** Clicks in the open dialog. @type {(page: Page, name: string) => Promise<void>} */
const answer = (page, name) => page.getByRole('dialog').getByRole('button', { name, exact: true }).click()
/** @type {(page: Page, label: string, text: string) => Promise<void>} */
const fill = (page, label, text) => page.getByLabel(label, { exact: true }).fill(text)
/** @type {(page: Page, text: string | RegExp, within?: string) => Promise<void>} */
const sees = (page, text, within = 'body') =>
  page.locator(within).getByText(text).locator('visible=true').first().waitFor()
/** @type {(page: Page) => import('playwright-core').Locator} */
const actions = (page) => page.locator('main button', { hasNotText: /^Copy$/ })

/**
 * Checks accessibility, the width, and that no text became an element.
 * @type {(page: Page, what: string) => Promise<void>}
 */
async function check(page, what) {
  if (shots) await page.screenshot({ path: `${shots}/${what}.png`, fullPage: !await page.getByRole('dialog').count() })
  await expectNoFlaws(page, what, 'dialog, .scroll, #nav')
}

/** Checks a view wide and light, and on a dark phone. @type {(page: Page, what: string) => Promise<void>} */
async function checkBoth(page, what) {
  await page.setViewportSize(narrow)
  await page.emulateMedia({ colorScheme: 'dark' })
  await check(page, what + '-phone')
  await page.setViewportSize(wide)
  await page.emulateMedia({ colorScheme: 'light' })
  await check(page, what)
}

/** @type {(page: Page, name: string) => Promise<void>} */
async function go(page, name) {
  if (page.viewportSize().width < 760) await click(page, 'More')
  await page.locator('#nav').getByRole('link', { name }).click()
}

/** @type {(page: Page, secret: string) => Promise<void>} */
async function isGone(page, secret) {
  const kept = () => page.evaluate(() => JSON.stringify([
    location.href, localStorage, sessionStorage, document.body.outerHTML,
      [...document.querySelectorAll('input')].map((i) => i.value)]))
  await expect.poll(kept, 'the page still has a secret').not.toContain(secret)
}

/** @type {(key: string, method: string, path: string, body?: object) => Promise<Response>} */
const api = (key, method, path, body) =>
  fetch(node + path, { method, headers: { Authorization: 'Bearer ' + key }, body: JSON.stringify(body) })
/** @type {(key: string, model: string) => Promise<number>} */
async function prompt(key, model) {
  const response = await api(key, 'POST', '/api/generate', { model, prompt: 'Hello', stream: false })
  await response.text()
  return response.status
}

/** Returns the link. @type {(page: Page) => Promise<string>} */
async function invite(page) {
  await click(page, 'Invite a user')
  await fill(page, 'Name', hostile)
  await fill(page, 'Tokens per day', '500000')
  await answer(page, 'Invite')
  await sees(page, `"${hostile}" is not a valid name`, 'dialog')
  await fill(page, 'Name', 'ines')
  await expect(page.getByLabel(cloud)).not.toBeChecked()
  await page.getByLabel('Role').selectOption('operator')
  await expect(page.getByLabel(cloud)).toBeChecked()
  await page.getByLabel('Role').selectOption('user')
  await page.getByLabel('The API key expires').selectOption('30d')
  await sees(page, "ollamamax invite ines --limit '500000 tokens/d' --expires 30d", 'dialog')
  await checkBoth(page, 'invite')
  await answer(page, 'Invite')
  await sees(page, 'its API key expires', '.people')
  await sees(page, 'no cloud models or fallback providers', '.people')
  await page.getByRole('img', { name: 'The link as a QR code' }).waitFor()
  await sees(page, 'invited', '.people')
  await checkBoth(page, 'invited')
  await expect(page.locator('.made code')).toHaveText(new RegExp(`^${site}/ui/invite#omx_`))
  const link = await page.locator('.made code').textContent()
  await click(page, 'Done')
  await page.locator('.made').waitFor({ state: 'detached' })
  await isGone(page, link.split('#')[1])
  return link
}

/** Accepts on a phone, chats, and returns the key. @type {(phone: Page, link: string) => Promise<string>} */
async function accept(phone, link) {
  await phone.goto(link)
  await sees(phone, 'can be used once')
  await check(phone, 'invitation')
  await click(phone, 'Get my API key')
  const key = await phone.locator('#key').textContent()
  await expect(phone.locator('main button').first(), 'a guest is offered the chat first').toHaveText('Open OllamaMax')
  await expect(phone.getByText('The base URL for Ollama')).toBeHidden()
  await check(phone, 'guest')
  await phone.getByText('Use other apps', { exact: true }).click()
  await phone.getByText('OpenAI-compatible clients').click()
  await sees(phone, `export OPENAI_BASE_URL=${site}/v1\nexport OPENAI_API_KEY=${key}`)
  await check(phone, 'welcome')
  await click(phone, 'Open OllamaMax')
  await phone.getByLabel('Model').selectOption('story')
  await expect(phone).toHaveURL(site + '/ui/#/chat')
  await phone.getByLabel('Message').fill('Tell me a story.')
  await phone.keyboard.press('Enter')
  await sees(phone, 'first token after')
  await isGone(phone, key)
  return key
}

/** Makes a key for some models, and returns it. @type {(page: Page, name: string) => Promise<string>} */
async function makeKey(page, name) {
  await click(page, 'Create API key')
  await fill(page, 'Name', name)
  await page.getByText('Rate limits and other restrictions').click()
  await fill(page, 'Allowed models', hostile)
  await fill(page, 'Requests per day', '1')
  await page.getByLabel('Expires').selectOption('90d')
  await sees(page, `ollamamax key create ${name} --models '${hostile}' --limit 1/d --expires 90d`, 'dialog')
  await checkBoth(page, 'new-key')
  await answer(page, 'Create')
  const key = await page.locator('.made code').textContent()
  await page.locator('.made').getByRole('button', { name: 'Copy' }).click()
  await click(page, 'Create API key')
  await page.getByLabel('Name', { exact: true }).press('Control+V')
  await expect(page.getByLabel('Name', { exact: true })).toHaveValue(key)
  await answer(page, 'Cancel')
  await page.getByRole('link', { name: 'Changes' }).click()
  await sees(page, 'invite ines as user')
  await page.goBack()
  await sees(page, `only ${hostile}; 1 request per day`, '.people')
  await sees(page, 'not used yet', `.people tr:has-text("${name}") + tr`)
  await expect(page.locator('.people').getByText(name), 'how often the user is listed').toHaveCount(1)
  await isGone(page, key)
  return key
}

/** @type {(page: Page, name: string, role: string) => Promise<void>} */
async function giveRole(page, name, role) {
  await click(page, 'Edit ' + name)
  await page.getByLabel('Role').selectOption(role)
  await answer(page, 'Save')
}

/**
 * The phone of ines is open while her role changes.
 * @type {(page: Page, phone: Page, key: string, other: string) => Promise<void>}
 */
async function lesserRoles(page, phone, key, other) {
  await go(phone, 'Access')
  await sees(phone, 'story', '.usage')
  await sees(phone, 'Expires', '.facts')
  assert.equal(await prompt(key, 'big:cloud'), 403)
  await sees(phone, '500,000 tokens per day')
  await click(phone, 'More')
  await check(phone, 'access-user')
  await click(phone, 'More')
  await expect(actions(phone)).toHaveCount(0)
  assert(!(await (await api(key, 'GET', '/api/v1/me')).text()).includes(other), 'a user gets the usage of others')
  const closed = ['GET usage', 'GET keys', 'GET users', 'GET audit', 'GET nodes/desk/config', 'PATCH users/ines',
    'PATCH keys/x', 'POST backup']
  for (const route of closed) {
    const [method, path] = route.split(' ')
    assert.equal((await api(key, method, '/api/v1/' + path)).status, 403, route)
  }

  await giveRole(page, 'ines', 'operator')
  await sees(phone, other, '.usage') // without a reload
  await sees(phone, '500,000 tokens per day')
  await expect(actions(phone)).toHaveCount(0)

  await giveRole(page, 'ines', 'viewer')
  await phone.getByText('Usage of all users').waitFor({ state: 'detached' })
  await phone.goto(site + '/ui/#/settings') // only admins have its tab
  await sees(phone, 'main', '.cards')
  await sees(phone, 'Only admins can view node settings')
  await expect(actions(phone)).toHaveCount(0)

  assert.equal((await api(admin, 'PATCH', '/api/v1/users/ines',
    { role: 'administrator', models: ['story'] })).status, 200)
  await sees(phone, 'restricted to certain models cannot view node settings')
  await go(phone, 'Access')
  await sees(phone, 'Usage of all users')
  await sees(phone, 'ines', '.usage')
  await expect(actions(phone)).toHaveCount(0)
  await expect(phone.locator('main'), 'a key for some models sees another one').not.toContainText(hostile)
}

/** @type {(page: Page, name: string, key: string) => Promise<void>} */
async function changeAndRevoke(page, name, key) {
  const row = page.locator(`.people tr:has-text("${name}") + .of-user`)
  assert.equal(await prompt(key, hostile), 429)
  await click(page, 'Edit ' + name)
  await fill(page, 'Requests per day', '')
  await answer(page, 'Save')
  await page.getByRole('dialog').waitFor({ state: 'hidden' })
  assert.deepEqual([await prompt(key, hostile), await prompt(key, 'story')], [200, 403])
  await row.getByRole('button', { name: 'Revoke' }).click()
  await page.keyboard.press('Enter') // Cancel has the focus
  assert.equal((await api(key, 'GET', '/api/v1/keys')).status, 403, 'the key is still known')
  await row.getByRole('button', { name: 'Revoke' }).click()
  await answer(page, 'Revoke')
  await row.waitFor({ state: 'detached' })
  assert.equal((await api(key, 'GET', '/api/v1/keys')).status, 401)
}

/** @type {(body: object) => Promise<string>} */
const newKey = async (body) => (await (await api(admin, 'POST', '/api/v1/keys', { no_inherit: true, ...body })).json()).key
/** @type {(key: string) => Promise<string[]>} */
const limitsOf = async (key) => (await (await api(key, 'GET', '/api/v1/me')).json()).key.limits

/** Edits single limits of a user whose two keys differ. @type {(page: Page) => Promise<void>} */
async function singleLimits(page) {
  const first = await newKey({ user: 'kid', limits: ['60/m'] }), second = await newKey({ user: 'kid', limits: ['4 streams'] })
  const both = async () => [await limitsOf(first), await limitsOf(second)]
  assert.deepEqual([await prompt(first, 'story'), await prompt(first, 'story')], [200, 200])
  await sees(page, 'differs by key', '.people')

  await click(page, 'Edit kid')
  await fill(page, 'Requests per day', '2')
  await answer(page, 'Save')
  await expect.poll(both).toEqual([['60/m', '2/d'], ['4 streams', '2/d']])
  await expect(page.locator('.people .meter.near')).toHaveText(/2 of 2 requests/)
  assert.equal(await prompt(first, 'story'), 429)

  await click(page, 'Edit kid')
  await fill(page, 'Requests per minute', '')
  await sees(page, 'ollamamax user change kid --remove-limit requests/m', 'dialog')
  await answer(page, 'Save')
  await expect.poll(both).toEqual([['2/d'], ['4 streams', '2/d']])
}

/** A user whose key has no limits sees the quota for each user. @type {(page: Page) => Promise<void>} */
async function quotaForEachUser(page) {
  const key = await newKey({ user: 'teen' })
  assert.equal(await prompt(key, 'story'), 200)
  const configure = (/** @type {string[]} */ ...args) => execFileSync(program, ['config', ...args, '--api', node, '--token', admin], { env: { HOME: home } })
  configure('set', 'access.limits.person', '[1/d]')
  await sees(page, '1 request per day across all API keys', '.people')
  await checkBoth(page, 'quotas')
  assert.equal(await prompt(key, 'story'), 429)

  const phone = await device(narrow, 'dark')
  await phone.goto(site + '/ui/#/access')
  await phone.getByLabel('Your key').fill(key)
  await click(phone, 'Sign in')
  await sees(phone, '1 request per day across all API keys', '.facts')
  await expect(phone.locator('.facts .meter.near')).toHaveText(/1 of 1 requests per user/)
  await check(phone, 'quota-user')
  await phone.close()

  configure('unset', 'access.limits.person')
  for (const user of ['kid', 'teen']) assert.equal((await api(admin, 'DELETE', '/api/v1/users/' + user)).status, 204)
}

/** @type {(page: Page) => Promise<void>} */
async function lastAdministrator(page) {
  await giveRole(page, 'maya', 'user')
  await sees(page, 'no admin would be left', 'dialog')
  await answer(page, 'Cancel')
  await click(page, 'Remove… maya')
  await sees(page, 'would be left without an admin.', '#say')
}

/** @type {(page: Page) => Promise<void>} */
async function engines(page) {
  await click(page, 'Add an engine')
  await fill(page, 'URL', engine)
  await fill(page, 'Name', hostile)
  await fill(page, 'API key', 'hunter2')
  await answer(page, 'Add')
  await sees(page, 'the name is not valid', 'dialog')
  await fill(page, 'Name', 'box')
  await answer(page, 'Add')
  await sees(page, hostile + '2', '.cards')
  await click(page, 'Add a fallback provider')
  await fill(page, 'URL', reserve)
  await fill(page, 'Name', 'office')
  await fill(page, 'API key', 'hunter2')
  await fill(page, 'Tokens per day', '200000')
  await fill(page, 'Maximum queue wait (s)', '5')
  await answer(page, 'Add')
  await sees(page, '0 of 200 k tokens today; used after 5 s in the queue')
  await page.locator('dialog form').waitFor({ state: 'detached' }) // the list may show the reserve before the dialog has its answer
  await isGone(page, 'hunter2')
  await checkBoth(page, 'settings')
  await click(page, 'Remove… box')
  await answer(page, 'Remove')
  await page.getByRole('rowheader', { name: /^box/ }).waitFor({ state: 'detached' })
}

/** @type {(page: Page) => Promise<void>} */
async function otherMachine(page) {
  await page.getByRole('link', { name: 'desk' }).click()
  await sees(page, 'place: ' + hostile)
  await sees(page, /^3$/, '[data-key="models.replicas"]')
  await sees(page, 'line 5 of the configuration file', '[data-key="models.replicas"]')
  await sees(page, 'set (the URL is hidden)')
  await isGone(page, 'hunter2')
  appendFileSync(deskFile, 'access: {mode: required}\n')
  await sees(page, 'Restart OllamaMax on desk')
  await sees(page, /^always/, '[data-key="access.mode"]')
  appendFileSync(deskFile, `"${hostile}": 1\n`)
  await sees(page, 'The configuration file has an error')
  await checkBoth(page, 'settings-desk')
}

/** @type {(page: Page, file: string) => Promise<void>} */
async function restore(page, file) {
  const [chooser] = await Promise.all([page.waitForEvent('filechooser'), click(page, 'Restore…')])
  await chooser.setFiles(file)
}

/** @type {(page: Page, phone: Page) => Promise<void>} */
async function saveAndRemove(page, phone) {
  // The settings above the button arrive later, and move it. A click is lost if that happens between its press and its release.
  await sees(page, 'Advanced cluster settings')
  await sees(page, 'more settings')
  const [download] = await Promise.all([page.waitForEvent('download'), click(page, 'Download backup')])
  await download.saveAs('backup.json')
  await go(page, 'Access')
  await click(page, 'Remove… ines')
  await answer(page, 'Remove')
  await phone.getByLabel('Your key').waitFor()
  await go(page, 'Settings')
  await restore(page, 'backup.json')
  await sees(page, 'ines will not be restored', 'dialog')
  await answer(page, 'Close')
}

/** The owner of a new machine, who has no key, restores the backup. @type {(page: Page) => Promise<void>} */
async function newCluster(page) {
  await page.goto(fresh + '/ui/#/access')
  await sees(page, 'You are not signed in')
  await page.goto('about:blank')
  await page.goto(execFileSync(program, ['ui', '--api', fresh],
    { env: { HOME: home }, encoding: 'utf8' }).split('\n')[0])
  await go(page, 'Settings')
  writeFileSync('wrong.json', hostile)
  await restore(page, 'wrong.json')
  await sees(page, 'This file is not a backup.')
  await restore(page, 'backup.json')
  await sees(page, 'models ' + hostile, 'dialog')
  await check(page, 'restore')
  await answer(page, 'Restore')
  await sees(page, 'The backup was restored.')
  await go(page, 'Access')
  await click(page, 'Invite ines')
  await answer(page, 'Invite')
  await sees(page, 'this node is not exposed on the network', 'dialog')
  await answer(page, 'Cancel')
  await click(page, 'Create API key')
  await fill(page, 'Name', 'ines')
  await answer(page, 'Create')
  await sees(page, 'ines was restored from a backup and gets these permissions: role administrator')
}

/** @type {(page: Page) => Promise<void>} */
async function audit(page) {
  await go(page, 'Access')
  await page.getByRole('link', { name: 'Refused requests' }).click()
  await sees(page, 'PATCH /api/v1/users/ines')
  await page.goBack()
  await page.getByRole('link', { name: 'Changes' }).click()
  await sees(page, 'change ines: role operator')
  await sees(page, 'remove engine studio/box')
  await sees(page, 'models ' + hostile)
  await page.setViewportSize(narrow)
  await check(page, 'audit-phone')
}

/** @type {(page: Page) => Promise<void>} */
async function deadMachine(page) {
  process.kill(Number(deskProcess), 'SIGKILL')
  await go(page, 'Settings')
  await page.getByRole('link', { name: 'desk' }).click()
  await sees(page, 'desk is not responding')
  await go(page, 'Access')
  await sees(page, 'Data from desk is missing')
}

/** A node refuses such names, so the browser gets invented lists. @type {(page: Page) => Promise<void>} */
async function crowd(page) {
  const names = Array.from({ length: 2000 }, (_, i) => hostile + i)
  const keys = names.map((user, i) => ({ id: 'k' + i, user, role: 'user', kind: 'key', models: [], limits: [] }))
  await page.route('**/api/v1/users',
    (route) => route.fulfill({ json: { users: names.map((name) => ({ name, role: 'user', keys: 1 })) } }))
  await page.route('**/api/v1/keys', (route) => route.fulfill({ json: { keys } }))
  await page.reload()
  await sees(page, 'And 1950 more')
  await page.getByRole('searchbox').pressSequentially('>1999')
  await page.getByText('And 1950 more').first().waitFor({ state: 'detached' })
  await click(page, `Remove… ${hostile}1999`)
  await sees(page, `Remove ${hostile}1999?`, 'dialog')
  await check(page, 'crowd')
}

try {
  const page = await device(wide, 'light'), phone = await device(narrow, 'dark')
  await page.goto(site + '/ui/')
  await page.getByLabel('Your key').fill(admin)
  await click(page, 'Sign in')
  await go(page, 'Access')

  const key = await accept(phone, await invite(page))
  const long = 'a-program-with-the-longest-name-'.padEnd(63, 'w'), programKey = await makeKey(page, long)
  assert.equal(await prompt(programKey, hostile), 200)
  await lesserRoles(page, phone, key, long)
  await sees(page, hostile, '.usage')
  await page.getByRole('img', { name: /^\d+ \w+: 1,200 tokens; \d+ \w+: 300 tokens; / }).waitFor() // the earlier days, from desk
  await checkBoth(page, 'access')
  await changeAndRevoke(page, long, programKey)
  await singleLimits(page)
  await quotaForEachUser(page)
  await lastAdministrator(page)

  await go(page, 'Settings')
  await engines(page)
  await otherMachine(page)
  await go(page, 'Settings')
  await page.getByLabel('Dark').check()
  await page.reload()
  await page.getByRole('radio', { name: 'Dark', checked: true }).waitFor()
  await expect(page.locator('body')).toHaveCSS('background-color', 'rgb(16, 23, 25)')
  assert.equal((await api(admin, 'PATCH', '/api/v1/users/ines', { models: [hostile] })).status, 200)
  await saveAndRemove(page, phone)
  await audit(page)
  await deadMachine(page)
  await newCluster(page)
  await crowd(page)
  assert.deepEqual(problems, [])
} catch (error) {
  for (const page of browser.contexts().flatMap((context) => context.pages())) {
    console.log(page.url(), (await page.locator('body').innerText()).replace(/\s+/g, ' '))
  }
  console.log(problems)
  throw error
} finally {
  await browser.close()
}
