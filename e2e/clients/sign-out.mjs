// Several users take turns in one browser, at the address of mini. The test unplugs mini when this script asks for it.
import assert from 'node:assert/strict'
import { assertAbsent, compute, eventually, expect, launch } from './browser.mjs'
import { expectNoFlaws, watch } from './checks.mjs'

/**
 * @typedef {import('playwright-core').Page} Page
 * @typedef {{token: string, secret: string, cookie: string}} Session
 */

const { MINI: mini, STUDIO: studio, ADMIN: admin } = process.env
const chatURL = mini + '/ui/#/chat'
const browser = await launch('--no-proxy-server')
const shared = await browser.newContext({ viewport: { width: 1280, height: 800 } })
/** @type {string[]} */
const problems = []

/** @type {(tab: Page, name: string) => Promise<void>} */
const press = (tab, name) => tab.getByRole('button', { name, exact: true }).click()
/** @param {Page} tab */
const message = (tab) => tab.getByLabel('Message', { exact: true })
/** @type {(tab: Page, name: string) => Promise<void>} */
const expectUser = (tab, name) => expect(tab.locator('#served b')).toHaveText(name)

/** @type {(method: string, path: string, body?: object) => Promise<any>} */
async function asAdmin(method, path, body) {
  const response = await fetch(`${mini}/api/v1${path}`, { method, headers: { Authorization: 'Bearer ' + admin }, body: JSON.stringify(body) })
  const text = await response.text()
  assert.ok(response.ok, text)
  return text && JSON.parse(text)
}

/** @param {string} url */
async function openTab(url, context = shared) {
  const tab = await context.newPage()
  watch(tab, problems)
  await tab.goto(url)
  return tab
}

/** Accepts a new invitation, and stays on its welcome page. @param {string} user */
async function invite(user) {
  const tab = await openTab((await asAdmin('POST', '/invitations', { user, address: mini })).link)
  await press(tab, 'Get my API key')
  await tab.getByText('this browser stays signed in').waitFor()
  return tab
}

/** @type {(tab: Page, key: string) => Promise<void>} */
async function signIn(tab, key) {
  await tab.getByLabel('Your key').fill(key)
  await press(tab, 'Sign in')
  await message(tab).waitFor()
}

/** Asks a question, and leaves a draft. @type {(tab: Page, name: string) => Promise<void>} */
async function chat(tab, name) {
  await tab.getByLabel('Model', { exact: true }).selectOption('story')
  await message(tab).fill(`Question of ${name}`)
  await press(tab, 'Send')
  await tab.getByText('first token after').waitFor()
  await message(tab).fill(`Draft of ${name}`)
}

/** @type {(tab: Page, name: string) => Promise<void>} */
async function expectChat(tab, name) {
  await press(tab, `Question of ${name}`)
  await expect(message(tab)).toHaveValue(`Draft of ${name}`)
}

/** Copies all with which a tab is signed in. @type {(tab: Page) => Promise<Session>} */
async function sessionOf(tab) {
  const stored = await compute(tab, async () => ({ token: (await import('./feed.js')).me.token, secret: localStorage.half }))
  const [{ name, value }] = await tab.context().cookies()
  return { ...stored, cookie: `${name}=${value}` }
}

/** @type {(session: Session, status: number, nodes?: string[]) => Promise<void>} */
const expectStatus = ({ token, secret, cookie }, status, nodes = [mini, studio]) => eventually(async () => {
  for (const node of nodes) {
    for (const headers of [{ Authorization: 'Bearer ' + token }, { Cookie: cookie, 'X-Page-Half': secret }]) {
      const response = await fetch(node + '/api/v1/auth/refresh', { method: 'POST', headers })
      assert.equal(response.status, status, `${Object.keys(headers)[0]} at ${node}`)
    }
  }
})

/** @param {Page} tab */
async function expectHidden(tab) {
  await tab.getByRole('heading', { name: 'You are signed out' }).waitFor()
  await assertAbsent(tab.getByText(/Question of|omx_/).or(message(tab)), 'got a chat or a key, want neither after signing out')
}

/** Returns the guest's tab. */
async function aGuestBookmarksTheWelcomePage() {
  const anns = await invite('ann')
  await press(anns, 'Open OllamaMax')
  await chat(anns, 'ann')
  const annsSession = await sessionOf(anns)

  const welcome = await invite('guest')
  const bookmark = welcome.url()
  await welcome.close()
  await expectUser(anns, 'guest')
  await anns.close()
  await expectStatus(annsSession, 401)

  const tab = await openTab(bookmark)
  await expectUser(tab, 'guest')
  await tab.getByText('There are no chats yet.').waitFor()
  return tab
}

/** @param {Page} tab */
async function chatsStayWithTheirAccount(tab) {
  await chat(tab, 'the first guest')
  const second = await asAdmin('POST', '/keys', { user: 'guest' })
  const rotated = await asAdmin('POST', `/keys/${second.id}/rotate`, { grace: '1h' })
  const otherBrowser = await openTab(chatURL, await browser.newContext())
  await signIn(otherBrowser, second.key)

  for (const { key } of [second, rotated.key]) {
    const session = await sessionOf(tab)
    await expectStatus(session, 200)
    await press(tab, 'Sign out')
    await signIn(tab, key)
    await expectChat(tab, 'the first guest')
    await expectStatus(session, 401)
  }
  await otherBrowser.reload()
  await expectUser(otherBrowser, 'guest')
  await otherBrowser.close()

  // A welcome page that was left open must not show its key to the next user.
  const welcome = await invite('guest')
  const another = await openTab(chatURL)
  await expectChat(another, 'the first guest')
  await press(another, 'Sign out')
  await welcome.getByRole('button', { name: 'Open OllamaMax' }).waitFor({ state: 'detached' })
  await welcome.getByLabel('Your key').waitFor()
  for (const open of [welcome, another]) await open.close()
}

/** This tab still has the first guest's chat open. @param {Page} tab */
async function theNextGuestGetsNoChats(tab) {
  await asAdmin('DELETE', '/users/guest')
  const welcome = await invite('guest')
  const key = await welcome.locator('#key').textContent()
  await welcome.close()

  await expectUser(tab, 'guest')
  await tab.getByText('There are no chats yet.').waitFor()
  await expect(message(tab)).toHaveValue('')
  await chat(tab, 'the next guest')
  return key
}

/** @type {(tab: Page, key: string) => Promise<void>} */
async function signOutWhileTheNodeIsDown(tab, key) {
  const second = await openTab(chatURL)
  await expectChat(second, 'the next guest')
  const session = await sessionOf(tab)

  console.log('step: mini down')
  await tab.getByText('Connected to studio').waitFor()
  await press(tab, 'Sign out')
  for (const open of [tab, second]) await expectHidden(open)
  await expectNoFlaws(tab, 'signed out')
  await expectStatus(session, 401, [studio])

  console.log('step: mini up')
  for (const open of [tab, second]) await open.getByLabel('Your key').waitFor()
  await expectStatus(session, 401)
  await second.close()
  await signIn(tab, key)
  await expectChat(tab, 'the next guest')
}

/** @param {Page} tab */
async function signOutWithoutAnyNode(tab) {
  const session = await sessionOf(tab)
  await shared.setOffline(true)
  await press(tab, 'Sign out')
  await expectHidden(tab)
  await tab.close()
  await expectStatus(session, 200)

  await shared.setOffline(false)
  await (await openTab(chatURL)).getByLabel('Your key').waitFor()
  await expectStatus(session, 401)
}

try {
  const tab = await aGuestBookmarksTheWelcomePage()
  await chatsStayWithTheirAccount(tab)
  await signOutWhileTheNodeIsDown(tab, await theNextGuestGetsNoChats(tab))
  await signOutWithoutAnyNode(tab)
  assert.deepEqual(problems, [])
} catch (error) {
  for (const tab of shared.pages()) console.log(tab.url(), await tab.locator('body').innerText())
  throw error
} finally {
  await browser.close()
}
