// @ts-check
// Accepts files that are dropped or pasted anywhere on the chat's page. The browser would otherwise open a dropped one in place of the page.

/** @type {(chat: HTMLElement, take: (files: File[]) => void) => void} */
export function acceptFiles(chat, take) {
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

  // Text that is in the clipboard too is pasted as usual.
  addEventListener('paste', ({ clipboardData: data }) => {
    if (chat.isConnected && data?.files.length && !isOnlyText(data)) take([...data.files]);
  });
}

/** Office programs add a picture of the copied text to the clipboard. Their HTML shows that no image was copied. @param {DataTransfer} data */
function isOnlyText(data) {
  const html = data.getData('text/html');
  return data.getData('text/plain').trim() !== '' && html !== '' && !/<img\b/i.test(html);
}
