// What the model gets is what the chat shows, and no key or click sends or stops anything by accident.
import assert from 'node:assert/strict'
import { compute, expect } from './browser.mjs'
import { runTable } from './chat-table.mjs'
import { checkLooks } from './checks.mjs'

/** @typedef {import('./chat-table.mjs').Tab} Tab */

/**
 * Drops or pastes files, without the focus in the form. The name of a file says what it contains.
 * @type {(tab: Tab, how: 'drop' | 'paste', names: string[], text?: string) => Promise<void>}
 */
const give = (tab, how, names, text) => compute(tab.page, async ([how, names, text]) => {
  const picture = await new Promise((resolve) => document.createElement('canvas').toBlob(resolve)), data = new DataTransfer()
  for (const name of names) data.items.add(new File([{ 'huge.png': new ArrayBuffer(21e6), 'notes.txt': 'text' }[name] ?? picture], name))
  if (text) data.setData('text/plain', text)

  const event = how === 'drop' ? new DragEvent(how, { dataTransfer: data, bubbles: true }) : new ClipboardEvent(how, { clipboardData: data, bubbles: true })
  document.querySelector(text ? '.say-it textarea' : 'body').dispatchEvent(event)
}, [how, names, text])

/** Keeps the page from decoding pictures, as if they were large, until the returned function is called. @param {Tab} tab */
async function holdPictures({ page }) {
  await page.evaluate(() => {
    const decode = createImageBitmap, released = new Promise((resolve) => { window.release = resolve })
    window.createImageBitmap = (picture) => released.then(() => decode(picture))
  })
  return () => page.evaluate(() => window.release())
}

/** Presses a key until the focus is on an element. @type {(tab: Tab, target: import('playwright-core').Locator, key?: string) => Promise<void>} */
async function tabTo({ page }, target, key = 'Tab') {
  await target.waitFor({ state: 'attached' })
  for (let i = 0; i < 60 && !await target.evaluate((el) => el === document.activeElement); i++) await page.keyboard.press(key)
  await expect(target).toBeFocused()
}

const drafted = (tab) => tab.page.locator('.say-it .thumb')

await runTable({
  async 'typing after Retry, "Send again" or a click on Send goes into the draft'(tab) {
    await tab.exchange('Hello', 'Hi.')
    const preparations = {
      'Retry': async () => {},
      'Send again': () => tab.button('Edit question').click(),
      'Send': () => tab.message.fill('More'),
    }
    for (const [name, prepare] of Object.entries(preparations)) {
      await tab.message.fill('')
      await prepare()
      const reply = await tab.requestOf(() => tab.button(name).click())
      await tab.page.keyboard.type('and one more')
      await expect(tab.message, name).toHaveValue('and one more')
      reply.end('Whole.')
      await expect(tab.foot, name).toContainText('first token after')
    }
  },

  async 'a double click sends once, or stops once'(tab) {
    await tab.exchange('Hello', 'Hi.')
    await tab.message.fill('Twice')
    const reply = await tab.requestOf(() => tab.button('Send').dblclick())
    reply.say('Still running')
    await expect(tab.answer).toContainText('Still running')

    await tab.message.fill('Unfinished')
    await tab.button('Stop').dblclick()
    await expect(tab.foot).toHaveText('Stopped.')
    await expect(tab.message).toHaveValue('Unfinished')
  },

  async 'a question without a response is sent with the next one'(tab) {
    const reply = await tab.ask('What is the capital of Peru?')
    reply.say('', 'Let me think.')
    await expect(tab.answer).toContainText('Thinking…')
    await tab.button('Stop').click()
    await expect(tab.foot).toHaveText('Stopped.')
    assert.deepEqual(await tab.exchange('Be brief.', 'Lima.'), [{ role: 'user', content: 'What is the capital of Peru?\n\nBe brief.' }])
  },

  async 'Enter waits for the pictures, and sends nothing if one is refused'(tab) {
    await tab.model.selectOption('sees')
    await tab.message.fill('Compare them')
    let release = await holdPictures(tab)
    await give(tab, 'drop', ['a.png', 'b.png', 'c.png'])
    await tab.message.press('Enter')
    await tab.message.press('Enter')
    const reply = await tab.requestOf(release)
    assert.deepEqual(reply.messages.map((m) => [m.content, m.images?.length]), [['Compare them', 3]])
    reply.end('Alike.')
    await expect(tab.foot).toContainText('first token after')

    await tab.message.fill('And these')
    release = await holdPictures(tab)
    await give(tab, 'drop', ['a.png', 'notes.txt'])
    await tab.message.press('Enter')
    await release()
    await expect(tab.toast).toContainText('was not sent')
    await expect(tab.message).toHaveValue('And these')
  },

  async 'a model without vision gets the text, and the chat says so first'(tab) {
    const notice = tab.page.locator('.trouble')
    await tab.model.selectOption('sees')
    await give(tab, 'drop', ['a.png'])
    await expect(drafted(tab)).toHaveCount(1)
    await tab.exchange('What is this?', 'Nothing.')

    await tab.model.selectOption('talks')
    await expect(notice).toContainText('talks does not support images, so it gets only the text of this chat.')
    await checkLooks(tab.page, 'chat-blind', 'html', { wide: 1280 })
    const reply = await tab.requestOf(() => tab.button('Retry').click())
    assert.deepEqual(reply.messages, [{ role: 'user', content: 'What is this?' }])

    await tab.model.selectOption('sees')
    await expect(notice).toBeEmpty()
  },

  async 'a truncated prompt is reported with its response'(tab) {
    const body = JSON.stringify({ message: { content: 'Hm.' }, done: true }) + '\n'
    await tab.page.route('**/api/chat', (route) => route.fulfill({ headers: { 'X-Ollamamax-Cut': '4096' }, body }))
    await tab.message.fill('A long text')
    await tab.message.press('Enter')
    await expect(tab.log.getByRole('note')).toContainText('longer than the context window of 4,096 tokens')
    await checkLooks(tab.page, 'chat-truncated', 'html', { wide: 1280 })
  },

  async 'a picture is pasted beside text, or without the focus'(tab) {
    await tab.model.selectOption('sees')
    await give(tab, 'paste', ['a.png'], 'A caption')
    await expect(drafted(tab)).toHaveCount(1)
    await give(tab, 'paste', ['b.png'])
    await expect(drafted(tab)).toHaveCount(2)
  },

  async 'cells of a spreadsheet are pasted as text, without their picture'(tab) {
    const paste = async (html) => {
      await compute(tab.page, async (html) => {
        const picture = await new Promise((resolve) => document.createElement('canvas').toBlob(resolve))
        await navigator.clipboard.write([new ClipboardItem({ 'text/plain': 'Rent 900', 'text/html': html, 'image/png': picture })])
      }, html)
      await tab.message.press('ControlOrMeta+v')
    }
    await tab.page.context().grantPermissions(['clipboard-read', 'clipboard-write'])
    await tab.model.selectOption('sees')

    await paste('<table><tr><td>Rent</td><td>900</td></tr></table>')
    let reply = await tab.requestOf(() => tab.message.press('Enter'))
    assert.deepEqual(reply.messages.map((m) => [m.content, m.images?.length]), [['Rent 900', undefined]])
    reply.end('Noted.')
    await expect(tab.foot).toContainText('first token after')

    await paste('<img src="chart.png" alt="Rent 900">')
    reply = await tab.requestOf(() => tab.message.press('Enter'))
    assert.equal(reply.messages.at(-1).images?.length, 1, 'a picture that was copied from a web page')
  },

  async 'every refused file is named'(tab) {
    await tab.model.selectOption('sees')
    await give(tab, 'drop', ['huge.png', 'a.png', 'notes.txt'])
    await expect(tab.toast).toContainText(/huge\.png is larger than 20 MB.*cannot read notes\.txt/)
    await expect(drafted(tab)).toHaveCount(1)
  },

  async 'the keyboard alone is enough'(tab) {
    const { page } = tab, { keyboard } = page
    const use = async (name, key) => { await tabTo(tab, tab.button(name), key); await keyboard.press('Enter') }
    await tabTo(tab, tab.model)
    await keyboard.type('sees')
    await expect(tab.model).toHaveValue('sees')

    await use('System prompt', 'Shift+Tab')
    await keyboard.type('Be brief.')
    await use('Save')
    await Promise.all([page.waitForEvent('filechooser'), use('Attach image', 'Shift+Tab')])

    await tabTo(tab, tab.message, 'Shift+Tab')
    await keyboard.type('Hello')
    let reply = await tab.requestOf(() => keyboard.press('Enter'))
    assert.deepEqual(reply.messages.map((m) => m.content), ['Be brief.', 'Hello'])
    reply.say('First')
    await expect(tab.answer).toContainText('First')
    await use('Stop')
    await expect(tab.message).toBeFocused()

    reply = await tab.requestOf(() => use('Retry', 'Shift+Tab'))
    reply.end('Second')
    await use('Previous version', 'Shift+Tab')
    await expect(tab.answer).toContainText('First')

    await use('Edit question', 'Shift+Tab')
    await keyboard.type(' again')
    reply = await tab.requestOf(() => keyboard.press('Enter'))
    reply.end('Third')
    await expect(tab.message).toBeFocused()

    await use('New chat')
    await use('Hello again')
    await expect(tab.answer).toContainText('Third')
    await use('Delete Hello again')
    await use('Delete')
    await expect(tab.chats).toHaveCount(0)
    await expect(tab.button('New chat')).toBeFocused()
  },
})
