// The machine's owner and ann each write a chat in one browser profile, or find theirs and no other.
// STORED has the records with which the browser's database begins, as JSON, by the name of their object store.
import { chromium } from 'playwright-core'
import { compute, expect } from './browser.mjs'
import { patience } from './patience.mjs'

const { BROWSER: executablePath, PROFILE: profile, LINK: link, KEY: key, ACTION: action, STORED: stored } = process.env
const browser = await chromium.launchPersistentContext(profile, { executablePath, args: ['--no-sandbox'], timeout: patience })
browser.setDefaultTimeout(patience)
const page = await browser.newPage()

/** @param {string} question */
async function useChat(question) {
  await page.getByRole('link', { name: 'Chat', exact: true }).click()
  if (action === 'write') {
    await page.getByLabel('Model', { exact: true }).selectOption('story')
    await page.getByLabel('Message', { exact: true }).fill(question)
    await page.keyboard.press('Enter')
    await page.getByText('first token after').waitFor()
  }
  await expect(page.locator('#chats li')).toContainText([question])
  await expect(page.locator('#chats li')).toHaveCount(1)
}

/** Creates the database as 0.10.0 did. @param {Record<string, object[]>} records */
async function createDatabase(records) {
  const opening = indexedDB.open('ollamamax-chats', 1)
  opening.onupgradeneeded = () => {
    opening.result.createObjectStore('entries', { keyPath: 'id' }).createIndex('owner', 'owner')
    opening.result.createObjectStore('chats', { keyPath: 'id' })
    for (const [store, values] of Object.entries(records)) {
      for (const value of values) opening.transaction.objectStore(store).put(value)
    }
  }
  await new Promise((resolve, reject) => { opening.onsuccess = resolve; opening.onerror = () => reject(opening.error) })
  opening.result.close()
}

try {
  if (stored) {
    await page.goto(new URL('/healthz', link).href) // has the origin of the web UI, but none of its scripts
    await compute(page, createDatabase, JSON.parse(stored))
  }
  await page.goto(link)
  await useChat('Question of the owner')

  // A node that needs no key shows no form for one.
  await compute(page, async (key) => (await import('./feed.js')).signIn(key), key)
  await page.reload()
  await expect(page.locator('#served b')).toHaveText('ann')
  await useChat('Question of ann')
} catch (problem) {
  console.log(await page.locator('body').innerText())
  throw problem
} finally {
  await browser.close()
}
