// @ts-check
// Accepts files that are dropped anywhere on the chat's page. The browser would otherwise open them in place of the page.

/** @type {(chat: HTMLElement, take: (files: File[]) => void) => void} */
export function acceptDrops(chat, take) {
  const hasFiles = (/** @type {DragEvent} */ event) => chat.isConnected && Boolean(event.dataTransfer?.types.includes('Files'));

  addEventListener('dragover', event => {
    if (!hasFiles(event)) return;
    event.preventDefault();
    chat.classList.add('dropping');
  });
  addEventListener('dragleave', () => chat.classList.remove('dropping'));

  addEventListener('drop', event => {
    chat.classList.remove('dropping');
    if (!hasFiles(event)) return;
    event.preventDefault();
    take([...event.dataTransfer?.files ?? []]);
  });
}
