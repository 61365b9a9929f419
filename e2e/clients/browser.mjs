// The browser and the assertions of the scripts. The page draws when it has time, so an assertion reads it again until it holds.
// That something is absent also holds for an empty page: first wait for the state in which it must be absent.
import assert from 'node:assert/strict'
import { chromium } from 'playwright-core'
import { expect as playwrightExpect } from 'playwright/test'
import { patience } from './patience.mjs'

/** Starts Chromium with further arguments. @type {(...args: string[]) => Promise<import('playwright-core').Browser>} */
export async function launch(...args) {
  const browser = await chromium.launch({ executablePath: process.env.BROWSER, args: ['--no-sandbox', ...args], timeout: patience })
  return browser.on('context', (context) => context.setDefaultTimeout(patience))
}

export const expect = playwrightExpect.configure({ timeout: patience })

/** Repeats some reads of the page, and the assertions on them, until they pass. @type {(check: () => Promise<void>) => Promise<void>} */
export const eventually = (check) => expect(check).toPass({ timeout: patience })

/**
 * Fails at once if a locator matches. Use it for what the page may not show at any moment, if waiting could let it disappear.
 * @type {(locator: import('playwright-core').Locator, message: string) => Promise<void>}
 */
export async function assertAbsent(locator, message) {
  // eslint-disable-next-line ollamamax/no-single-read -- this holds at every moment, so it cannot fail by chance
  assert.deepEqual(await locator.allTextContents(), [], message)
}

/**
 * Runs a function in the page whose result does not depend on what is drawn, so that an assertion on it needs no retry.
 * @type {(page: import('playwright-core').Page, run: (argument: any) => any, argument?: unknown) => Promise<any>}
 */
export const compute = (page, run, argument) => page.evaluate(run, argument)
