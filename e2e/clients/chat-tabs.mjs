// Tabs agree: a change or a deletion in one reaches the others, and no chat is doubled. A reload forgets nothing.
import { compute, expect } from './browser.mjs'
import { runTable } from './chat-table.mjs'

/** @typedef {import('./chat-table.mjs').Tab} Tab */

/** Keeps a tab from hearing the others, as if the browser had frozen it. @param {Tab} tab */
async function deafen(tab) {
  await tab.page.addInitScript(() => Object.defineProperty(BroadcastChannel.prototype, 'onmessage', { set() {} }))
  await tab.page.reload()
  await tab.answer.waitFor()
}

/** @param {Tab} tab */
async function deleteAll(tab) {
  await tab.button('Delete all').click()
  await tab.button('Delete').click()
  await expect(tab.chats).toHaveCount(0)
}

/** Returns the open chat as the database has it, in JSON. @param {Tab} tab */
const storedChat = (tab) => tab.page.evaluate(async () => {
  const { readChat } = await import('./chat-store.js'), { chatOwner } = await import('./chat.js')
  return JSON.stringify(await readChat(chatOwner(), sessionStorage.openChat))
})

await runTable({
  async 'a deleted chat closes in the other tab, and stays deleted'(first) {
    await first.exchange('Secret', 'Kept.')
    const second = await first.secondTab('Secret'), frozen = await first.secondTab('Secret')
    await deafen(frozen)

    await deleteAll(first)
    await expect(second.answer).toHaveCount(0)
    await expect(second.toast).toHaveText('This chat was deleted in another tab.')

    await frozen.message.fill('x')
    await expect(first.chats.locator('bdi')).toHaveText(['x'])
    await expect(frozen.answer).toHaveCount(0)
    await expect(frozen.message).toHaveValue('x')
  },

  async 'typing in one tab while the other streams makes one chat'(first) {
    const reply = await first.ask('Story')
    reply.say('Once')
    const second = await first.secondTab('Story')
    await expect(second.answer).toContainText('Once')

    await second.message.fill('And then?')
    reply.say(' upon')
    await expect(first.message).toHaveValue('And then?')
    reply.end(' a time.')
    for (const tab of [first, second]) {
      await expect(tab.answer).toContainText('Once upon a time.')
      await expect(tab.chats).toHaveCount(1)
    }

    await second.message.fill('')
    await expect(first.message).toHaveValue('')
  },

  async 'two tabs that ask at once make two versions of one chat'(first) {
    await first.exchange('Begin', 'Yes.')
    const second = await first.secondTab('Begin')
    await expect(second.foot).toContainText('first token after')
    await deafen(second)

    await first.exchange('More', 'A follow-up.')
    await expect.poll(() => storedChat(first)).toContain('A follow-up.')
    const reply = await second.requestOf(() => second.button('Retry').click())
    reply.end('Another try.')
    for (const tab of [first, second]) {
      await expect(tab.answer).toContainText('Another try.')
      await expect(tab.page.locator('.versions')).toHaveText('2 of 2')
      await expect(tab.chats).toHaveCount(1)
    }

    await second.button('Previous version').click()
    await expect(first.answer).toContainText('A follow-up.')
  },

  async 'an erased draft is erased in the other tab'(first) {
    await first.message.fill('Draft')
    const second = await first.secondTab('Draft')
    await first.message.fill('')
    await expect(second.message).toHaveValue('')
  },

  async 'the last words of a closed tab reach the other, and do not come back later'(first) {
    await first.exchange('Begin', 'Yes.')
    const second = await first.secondTab('Begin')
    await second.page.evaluate(() => { IDBObjectStore.prototype.get = () => ({}) }) // no save ends before the page does
    await second.message.fill('Last words')
    await second.page.goto('about:blank')
    await expect(first.message).toHaveValue('Last words')

    await first.exchange('Other words', 'Fine.')
    await first.page.reload()
    await expect(first.answer).toContainText('Fine.')
    await expect(first.message).toHaveValue('')
  },

  async 'the model of an empty chat survives a reload'(tab) {
    for (const model of ['sees', 'talks']) {
      await tab.model.selectOption(model)
      await tab.page.reload()
      await expect(tab.model.locator('option')).toHaveCount(3)
      await expect(tab.model).toHaveValue(model)
    }
  },

  async 'a chat of 0.10.0 opens whole, with its unsaved changes'(first) {
    await compute(first.page, async () => {
      const common = { id: 'old', owner: (await import('./chat.js')).chatOwner(), model: 'sees', saved: 1 }
      const picture = document.createElement('canvas').toDataURL('image/jpeg').split(',')[1]
      const turn = (text) => ({ question: 'Old', pictures: [picture], answer: { text, thoughts: '', node: 'studio', seams: [], foot: 'Stopped.' } })
      const turns = [{ ...turn('Second try'), earlier: [[turn('First try')]], later: [] }]
      const chat = { ...common, system: 'Be brief.', turns, draft: { text: 'Dra', pictures: [] }, revision: 7 }

      const opening = indexedDB.open('ollamamax-chats', 1)
      await new Promise((resolve) => { opening.onsuccess = resolve })
      const t = opening.result.transaction(['entries', 'chats'], 'readwrite')
      t.objectStore('entries').put({ ...common, title: 'Old', hasDraft: true, writer: 'closed' })
      t.objectStore('chats').put(chat)
      await new Promise((resolve) => { t.oncomplete = resolve })

      const reference = `${picture.length} ${picture.slice(picture.length / 2, picture.length / 2 + 64)}`
      const copy = { ...chat, draft: { text: 'Draft', pictures: [] }, rescuedFrom: 'closed' }
      localStorage['ollamamax-unsaved-chat old closed'] = JSON.stringify(copy).replaceAll(picture, reference)
    })
    const tab = await first.secondTab('Old')

    await expect(tab.message).toHaveValue('Draft')
    await expect(tab.page.locator('.system')).toContainText('Be brief.')
    await expect(tab.answer).toContainText('Second try')
    await tab.button('Previous version').click()
    await expect(tab.answer).toContainText('First try')
    await expect(tab.log.locator('.thumb')).toHaveCount(1)
    await expect(tab.chats).toHaveCount(1)
  },
})
