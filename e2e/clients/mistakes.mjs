// What each role is offered, and what the web UI says after a mistake, an interrupted save or the end of a session.
import assert from 'node:assert/strict'
import { expect, launch } from './browser.mjs'
import { checkLooks, watch } from './checks.mjs'

/** @typedef {import('playwright-core').Page} Page */
/** @typedef {(page: Page) => Promise<void>} Case */

const { NODE_URL: node, ADMIN: admin, OLLAMAMAX_CASES: chosen = '', OLLAMAMAX_SHOTS: shots } = process.env
const { OLD_CLUSTER: oldCluster, OLD_ADMIN: oldAdmin } = process.env
const phone = { width: 390, height: 844 }

/** @type {(method: string, path: string, body?: object, key?: string) => Promise<any>} */
async function api(method, path, body, key = admin) {
  const response = await fetch(`${node}/api/v1/${path}`, { method, headers: { Authorization: 'Bearer ' + key }, body: JSON.stringify(body) })
  const text = await response.text()
  assert(response.ok, `${method} ${path}: ${text}`)
  return text && JSON.parse(text)
}
const newKey = (/** @type {string} */ user, more = {}) => api('POST', 'keys', { user, ...more })
const keysOf = async (/** @type {string} */ user) => (await api('GET', 'keys')).keys.filter((key) => key.user === user)
const set = (/** @type {string} */ name, /** @type {string} */ value) => api('PATCH', 'cluster/config', { name, value })
const valueOf = async (/** @type {string} */ name) => (await api('GET', 'cluster/config')).values.find((v) => v.name === name)?.value

/** @type {(within: Page | import('playwright-core').Locator, name: string | RegExp) => import('playwright-core').Locator} */
const button = (within, name) => within.getByRole('button', { name, exact: true })
const dialog = (/** @type {Page} */ page) => page.getByRole('dialog')
const input = (/** @type {Page} */ page, /** @type {string} */ label) => dialog(page).getByLabel(label, { exact: true })
const problem = (/** @type {Page} */ page) => dialog(page).locator('.problem')
const submit = (/** @type {Page} */ page) => dialog(page).locator('button.main').click()
/** @type {(page: Page, name: string) => Promise<unknown>} */
const picture = async (page, name) => shots && checkLooks(page, name, 'dialog', { wide: 1280 })

/** @type {(page: Page, text: string, view?: string) => Promise<void>} */
async function enterKey(page, text, view = '') {
  await page.goto(`${node}/ui/#/${view}`)
  await page.getByLabel('Your key').fill(text)
  await button(page, 'Sign in').click()
}

/** @type {(page: Page, key: string, view?: string) => Promise<void>} */
async function signIn(page, key, view) {
  await enterKey(page, key, view)
  await expect(page.getByText('Connected to studio')).toBeVisible()
}

/** @type {(role: string, tabs: string[]) => Case} */
const hasTabs = (role, tabs) => async (page) => {
  await signIn(page, (await newKey('a-' + role, { role })).key, 'access')
  await expect(page.locator('#nav a')).toHaveText(tabs.map((tab) => new RegExp('^' + tab)))
  await expect(page.getByRole('radio', { name: 'Dark' })).toBeVisible()

  await page.setViewportSize(phone)
  await button(page, 'More').click()
  const rowsOf = (/** @type {string} */ tabs) => page.locator(tabs).evaluateAll((all) => new Set(all.map((tab) => tab.offsetTop)).size)
  await expect.poll(async () => [await rowsOf('#nav > .rare'), await rowsOf('#nav > :not(.rare)'), await rowsOf('#nav > *')]).toEqual([1, 1, 2])
  await picture(page, 'access-' + role)
}

/** @type {Case} */
async function invitedViewer(page) {
  await page.goto((await api('POST', 'invitations', { user: 'vera', role: 'viewer', address: node })).link + '.')
  await expect(button(page, 'Get my API key')).toBeVisible()
  await expect(page.locator('main')).not.toContainText('chat')
  await button(page, 'Get my API key').click()
  await expect(page.locator('main')).toContainText('not use its models')
  await expect(page.getByText('Connect a client')).toHaveCount(0)
  await picture(page, 'welcome-viewer')

  await page.goto(node + '/ui/#/chat')
  await expect(page.locator('main')).toContainText('Ask an admin for the role User')
  await expect(page.getByLabel('Message')).toHaveCount(0)
  await picture(page, 'chat-viewer')
}

/** The other alias is added after the dialog has opened. @type {(view: string, old: string, typed: string) => Case} */
const keepsAlias = (view, old, typed) => async (page) => {
  await signIn(page, admin, view)
  await button(page, /^Add (an )?alias/).click()
  await set('schedule.aliases.' + old, 'story')
  await input(page, 'Alias').fill(typed)
  if (view === 'settings') await input(page, 'Models').fill('llama3.2:3b')
  else await input(page, 'Model').selectOption('llama3.2:3b')
  await submit(page)
  await expect(problem(page)).toContainText(`${old} already exists`)
  assert.equal(await valueOf('schedule.aliases.' + old), 'story')
}

/** @type {Case} */
async function changedMeanwhile(page) {
  await signIn(page, admin, 'settings')
  await button(page, 'Edit Download limit per second').click()
  await set('models.download_bandwidth', '3MB')
  await input(page, 'Download limit per second').fill('7')
  await button(dialog(page), 'Save').dblclick({ delay: 100 })
  await expect(problem(page)).toContainText('changed to 3 MB')
  assert.equal(await valueOf('models.download_bandwidth'), '3MB')
  await button(dialog(page), 'Save anyway').click()
  await expect.poll(() => valueOf('models.download_bandwidth')).toMatch(/^7/)
}

/** @type {(page: Page, user: string, role: string, models: string) => Promise<void>} */
async function createKey(page, user, role, models) {
  await signIn(page, admin, 'access')
  await button(page, 'Create API key').click()
  await input(page, 'Name').fill(user)
  await input(page, 'Role').selectOption(role)
  await page.getByText('Rate limits and other restrictions').click()
  await input(page, 'Allowed models').fill(models)
  await submit(page)
}

/** @type {Case} */
async function adminWithModels(page) {
  await createKey(page, 'boss', 'administrator', 'story')
  await expect(problem(page)).toContainText('Clear “Allowed models”')
  assert.deepEqual(await keysOf('boss'), [])
}

/** @type {Case} */
async function mistypedModel(page) {
  await createKey(page, 'typo', 'user', 'STORY:latest, llama*, lama3.2, llama3.2')
  await expect(problem(page)).toContainText('No model matches lama3.2 or llama3.2.')
  assert.deepEqual(await keysOf('typo'), [])
  await picture(page, 'mistyped-model')
  await button(dialog(page), 'Create anyway').click()
  await expect(page.getByText('API key for typo')).toBeVisible()
}

/** @type {(name: string, rights?: object) => Promise<void>} */
async function expiredKey(name, rights) {
  await newKey(name, { ...rights, expires: '1s' })
  await expect.poll(async () => (await api('GET', 'users')).users.some((user) => user.name === name && user.keys > 0)).toBe(false)
}

/** @type {Case} */
async function expiredUser(page) {
  await expiredKey('eva')
  await signIn(page, admin, 'access')
  await expect(page.locator('[data-key="user eva"]')).toContainText('expired')
  await picture(page, 'expired-user')
  await button(page, 'Invite eva').click()
  await input(page, 'The API key expires').selectOption('Never')
  await submit(page)
  await expect(page.locator('.made')).toContainText('Send this link to eva')
  await expect(page.locator('.made')).not.toContainText('already has')
}

/** Submits the dialog, and returns the invitation. @type {(page: Page, user: string) => Promise<any>} */
async function invitationFor(page, user) {
  await submit(page)
  await expect(page.locator('.made')).toContainText('Send this link to ' + user)
  return (await keysOf(user)).find((key) => key.kind === 'invitation')
}

/** @type {Case} */
async function expiredViewer(page) {
  await expiredKey('vic', { role: 'viewer', models: ['story'], limits: ['500 tokens/d', '9/m'] })
  await signIn(page, admin, 'access')
  await button(page, 'Invite vic').click()
  await expect(input(page, 'Role')).toHaveValue('viewer')
  await expect(input(page, 'Allowed models')).toHaveValue('story')
  await input(page, 'The API key expires').selectOption('1d')
  await input(page, 'Role').selectOption('user')
  await input(page, 'Tokens per day').fill('')
  const { role, models, limits } = await invitationFor(page, 'vic')
  assert.deepEqual({ role, models, limits }, { role: 'user', models: ['story'], limits: ['9/m'] })
}

/** @type {Case} */
async function expiredVisitor(page) {
  await expiredKey('walt', { no_reserve: true })
  await signIn(page, admin, 'access')
  await button(page, 'Invite walt').click()
  await submit(page)
  await expect(dialog(page).locator('select:invalid')).toHaveAccessibleName('The API key expires')
  await input(page, 'The API key expires').selectOption('30d')
  await input(page, 'Role').selectOption('operator')
  const invitation = await invitationFor(page, 'walt')
  assert(invitation.key_expires_at && invitation.no_reserve, JSON.stringify(invitation))
}

/** @type {Case} */
async function restoredAdmin(page) {
  const backup = await fetch(oldCluster + '/api/v1/backup', { method: 'POST', headers: { Authorization: 'Bearer ' + oldAdmin } })
  await api('POST', 'restore?force=true', await backup.json())
  await signIn(page, admin, 'access')
  await button(page, 'Invite rita').click()
  await input(page, 'Role').selectOption('user')
  assert.equal((await invitationFor(page, 'rita')).role, 'user')
}

/** @type {(user: string, end: (id: string) => Promise<unknown>) => Case} */
const saysWhySignedOut = (user, end) => async (page) => {
  const { id, key } = await newKey(user)
  await signIn(page, key)
  await end(id)
  await expect(page.locator('.door')).toContainText('was revoked or rotated, or has expired')
  await page.reload()
  await expect(page.locator('.door')).toContainText('was revoked or rotated, or has expired')
  await picture(page, 'session-ended')
}

/** @type {Case} */
async function expiredCookie(page) {
  await signIn(page, admin)
  await page.context().clearCookies()
  await page.reload()
  await expect(page.locator('.door')).toContainText('Your session has ended')
}

/** @type {Case} */
async function notAKey(page) {
  await enterKey(page, '„pässword“')
  await expect(page.locator('.door').getByRole('alert')).toContainText('begins with omx_')
  await expect(page.getByLabel('Your key')).toHaveValue('„pässword“')

  await enterKey(page, admin.slice(0, -1))
  await expect(page.locator('.door').getByRole('alert')).toContainText('mistyped')
  await expect(page.locator('.door').getByRole('alert')).not.toContainText('ollamamax')
}

/** @type {Case} */
async function linkInOpenTab(page) {
  const link = `${node}/ui/#${(await api('POST', 'auth/code', {})).code}`
  await page.goto(node + '/ui/')
  await expect(page.getByLabel('Your key')).toBeVisible()
  await page.goto(link)
  await button(page, 'Sign out').click()
  await expect(page.getByLabel('Your key')).toBeVisible()
  await expect(page.locator('.door')).not.toContainText('Your session has ended')

  await page.goto(link)
  await expect(page.locator('.door')).toContainText('This link has expired')
}

/** @type {Case} */
async function refusedValue(page) {
  await signIn(page, admin, 'settings')
  await button(page, 'Edit Download limit per second').click()
  await input(page, 'Download limit per second').fill('7')
  await input(page, 'Unit').selectOption('B')
  await submit(page)
  await expect(problem(page)).toContainText('“Download limit per second” is 7')
  await expect(problem(page)).not.toContainText('ollamamax')
}

/** @type {(user: string, revoke: (page: Page) => Promise<unknown>) => Case} */
const dropsLink = (user, revoke) => async (page) => {
  await signIn(page, admin, 'access')
  await button(page, 'Invite a user').click()
  await input(page, 'Name').fill(user)
  await submit(page)
  await expect(page.locator('.made')).toContainText('Send this link')
  await revoke(page)
  await submit(page)
  await expect(page.locator('.made')).toHaveCount(0)
}

/** @type {Case} */
async function revokedMeanwhile(page) {
  const { id } = await newKey('twice')
  await signIn(page, admin, 'access')
  await button(page, /^Revoke… .* of twice$/).click()
  await api('DELETE', 'keys/' + id)
  await submit(page)
  await expect(page.locator('#say')).toContainText('there is no API key')
  await expect(page.locator('#say')).not.toContainText('ollamamax')
}

/** @type {Case} */
async function lostResponse(page) {
  await signIn(page, admin, 'settings')
  await button(page, 'Add alias').click()
  await input(page, 'Alias').fill('lost')
  await input(page, 'Models').fill('story')
  let isLost = false
  await page.route('**/cluster/config', async (route) => {
    if (isLost || route.request().method() !== 'PATCH') return route.fallback()
    isLost = true
    await route.fetch()
    await route.abort()
  })
  await submit(page)
  await expect(problem(page)).toContainText('may have taken effect')
  await submit(page)
  await expect(page.locator('#say')).toContainText('was saved')
}

/** @type {Case} */
async function reloadDuringSave(page) {
  await page.route('**/api/v1/keys', (route) => route.request().method() === 'POST' || route.fallback())
  await createKey(page, 'reloaded', 'operator', 'story')
  await expect(button(dialog(page), 'Create')).toBeDisabled()
  await page.reload()
  await expect(page.locator('#say')).toContainText('may have taken effect')
  await button(page, 'Create API key').click()
  await expect(input(page, 'Name')).toHaveValue('reloaded')
  await expect(input(page, 'Role')).toHaveValue('operator')
  await expect(input(page, 'Allowed models')).toBeVisible()
  await expect(input(page, 'Allowed models')).toHaveValue('story')
}

/** @type {(page: Page) => Promise<void>} */
async function reloadWithDraft(page) {
  await page.reload()
  await expect(page.locator('#say')).toContainText('The reload has closed')
}

/** @type {Case} */
async function draftOfAnotherKey(page) {
  const strong = await newKey('kim', { role: 'administrator' }), weak = await newKey('kim', { role: 'viewer' })
  await signIn(page, admin, 'access')
  await button(page, `Edit API key ${strong.id} of kim`).click()
  await input(page, 'Tokens per day').fill('500')
  await reloadWithDraft(page)
  await button(page, `Edit API key ${weak.id} of kim`).click()
  await expect(input(page, 'Role')).toHaveValue('viewer')
}

/** @type {Case} */
async function draftAfterAChange(page) {
  const { id } = await newKey('otto', { role: 'operator' })
  await signIn(page, admin, 'access')
  await button(page, 'Edit otto').click()
  await input(page, 'Tokens per day').fill('500')
  await api('PATCH', 'keys/' + id, { role: 'user' })
  await reloadWithDraft(page)
  await button(page, 'Edit otto').click()
  await expect(input(page, 'Role')).toHaveValue('user')
  await expect(input(page, 'Tokens per day')).toHaveValue('500')
}

/** @type {Case} */
async function draftWithOtherPeriods(page) {
  await signIn(page, admin, 'nodes/studio')
  await button(page, 'Edit Unavailable hours').click()
  await button(page, 'Add other hours').click()
  await button(page, 'Remove period 1').click()
  await input(page, 'From').fill('09:30')
  await reloadWithDraft(page)
  await button(page, 'Edit Unavailable hours').click()
  await expect(input(page, 'From')).toHaveValue('09:30')
}

/** @type {Case} */
async function draftOfAnotherInvitation(page) {
  await expiredKey('gus')
  await signIn(page, admin, 'access')
  await button(page, 'Invite a user').click()
  await input(page, 'Role').selectOption('administrator')
  await reloadWithDraft(page)
  await button(page, 'Invite gus').click()
  await expect(input(page, 'Role')).toHaveValue('user')
}

/** @type {Case} */
async function doubleClickOnSignIn(page) {
  let logins = 0
  const { promise: clicked, resolve } = Promise.withResolvers()
  await page.route('**/auth/login', (route) => { logins++; return clicked.then(() => route.fallback()) })
  await page.goto(node + '/ui/')
  await page.getByLabel('Your key').fill(admin)
  await button(page, 'Sign in').dblclick()
  resolve()
  await expect(page.getByText('Connected to studio')).toBeVisible()
  assert.equal(logins, 1)
}

/** @type {Case} */
async function malformedAddresses(page) {
  await signIn(page, admin)
  for (const view of ['models', 'nodes', 'requests', 'faults', 'access', 'settings']) {
    await page.goto(`${node}/ui/#/${view}/100%`)
    await expect(page.locator('main')).toHaveClass('v-' + view)
  }
  await expect(page.locator('main')).toContainText('There is no node named 100%.')
  await page.goto(node + '/ui/#/%E0%A4%A')
  await expect(page.locator('main')).toContainText('There is no view at this address')
}

/** Waits until the tables fit, and no word of an ordinary length is on two lines. @type {(page: Page, selector: string) => Promise<void>} */
const expectWholeWords = (page, selector) => expect.poll(() => page.locator(selector).evaluate((box) => {
  const found = box.scrollWidth > box.clientWidth ? ['(too wide)'] : []
  const texts = document.createNodeIterator(box, NodeFilter.SHOW_TEXT), range = document.createRange()
  for (let text; (text = texts.nextNode());) {
    for (const { 0: word, index } of text.data.matchAll(/[^\s-]+/g)) {
      range.setStart(text, index)
      range.setEnd(text, index + word.length)
      if (word.length < 17 && new Set([...range.getClientRects()].map((line) => line.top)).size > 1) found.push(word)
    }
  }
  return found
})).toEqual([])

/** @type {Case} */
async function requestsOnAPhone(page) {
  for (const user of ['grandmother', 'w'.repeat(63)]) {
    await api('POST', 'generate', { model: 'llama3.2:3b', prompt: 'Hello', stream: false }, (await newKey(user)).key)
  }
  await signIn(page, admin, 'requests')
  await page.setViewportSize(phone)
  await expect(page.locator('.reqs .finished')).toHaveCount(2)
  await expectWholeWords(page, '.scroll:has(.reqs)')
  await picture(page, 'requests')
}

/** @type {Case} */
async function offerOnAPhone(page) {
  await signIn(page, admin)
  await page.setViewportSize(phone)
  const copies = [{ model: 'llama3.2:3b', from: 'workstation', to: 'basement', size: 292, model_size: 145e6 }]
  await page.route('**/api/v1/failover', (route) => route.fulfill({ json: { copies, size: 292, skipped: [] } }))

  // A single node offers no failover, so the test takes the button from its module.
  await expect.poll(() => page.evaluate(async () => {
    const offer = (await import('./failover-offer.js')).failoverButton()
    if (offer) offer.click()
    return Boolean(offer)
  })).toBe(true)
  await expectWholeWords(page, 'dialog .scroll')
  await picture(page, 'offer')
}

/** @type {Record<string, Case>} */
const cases = {
  'roles: a viewer’s tabs': hasTabs('viewer', ['Overview', 'Nodes', 'Models', 'Requests', 'Faults', 'Access']),
  'roles: a guest’s tabs': hasTabs('user', ['Overview', 'Models', 'Requests', 'Chat', 'Access']),
  'roles: an operator’s tabs': hasTabs('operator', ['Overview', 'Nodes', 'Models', 'Requests', 'Faults', 'Chat', 'Access']),
  'roles: an invited viewer': invitedViewer,
  'overwriting: an alias in Settings': keepsAlias('settings', 'gpt-4.1', 'GPT-4.1'),
  'overwriting: an alias in Models': keepsAlias('models', 'gpt-5', 'library/GPT-5:latest'),
  'overwriting: a setting that was changed meanwhile': changedMeanwhile,
  'keys: an admin with allowed models': adminWithModels,
  'keys: a mistyped model': mistypedModel,
  'keys: a user whose only key has expired': expiredUser,
  'inviting again: an expired viewer': expiredViewer,
  'inviting again: a visitor whose time is up': expiredVisitor,
  'inviting again: an admin from a backup': restoredAdmin,
  'keys: a revoked invitation': dropsLink('ida', (page) => button(page, /^Revoke… .* of ida$/).click()),
  'keys: a removed invitee': dropsLink('ivo', (page) => button(page, 'Remove… ivo').click()),
  'sessions: rotation': saysWhySignedOut('rot', (id) => api('POST', `keys/${id}/rotate`, {})),
  'sessions: revocation': saysWhySignedOut('rev', (id) => api('DELETE', 'keys/' + id)),
  'sessions: expiry of the key': saysWhySignedOut('exp', (id) => api('PATCH', 'keys/' + id, { expires: '1s' })),
  'sessions: expiry of the cookie': expiredCookie,
  'signing in: curly quotes': (page) => signIn(page, ` “${admin.slice(0, 9)}\u200b${admin.slice(9)}”.`),
  'signing in: a wrong key': notAKey,
  'signing in: a link in the open tab': linkInOpenTab,
  'signing in: a double click': doubleClickOnSignIn,
  'errors: a value that the node refuses': refusedValue,
  'errors: a key that was revoked meanwhile': revokedMeanwhile,
  'errors: malformed addresses': malformedAddresses,
  'saving: a lost response': lostResponse,
  'saving: a reload': reloadDuringSave,
  'drafts: another key of the user': draftOfAnotherKey,
  'drafts: a role that was lowered meanwhile': draftAfterAChange,
  'drafts: another invitation': draftOfAnotherInvitation,
  'drafts: periods that were added and removed': draftWithOtherPeriods,
  'phone: Requests': requestsOnAPhone,
  'phone: the offer of failover': offerOnAPhone,
}

const browser = await launch('--no-proxy-server')
for (const [name, run] of Object.entries(cases).filter(([name]) => name.match(chosen))) {
  const page = await browser.newPage(), problems = []
  watch(page, problems)
  // The node is not exposed, so it knows no address for an invitation's link.
  await page.route('**/invitations', (route) => route.continue({ postData: { ...route.request().postDataJSON(), address: node } }))
  try {
    await run(page)
    assert.deepEqual(problems, [])
    console.log('ok', name)
  } catch (error) {
    console.log('FAILED', name, problems, error.message)
    process.exitCode = 1
  }
  await page.close()
}
await browser.close()
