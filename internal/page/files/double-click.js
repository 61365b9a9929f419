// @ts-check
// Ignores the second click of a double click in or around a dialog. The first one may have opened or closed the dialog, or shown
// a warning, so the second would press a button that the user has not seen.

const dialog = /** @type {HTMLDialogElement} */ (document.getElementById('ask'));
let wasOpen = false; // at the previous click

addEventListener('click', event => {
  const isOnButton = event.target instanceof Element && event.target.closest('button, a');
  if (event.detail > 1 && isOnButton && (wasOpen || dialog.open)) {
    event.preventDefault();
    event.stopPropagation();
  } else {
    wasOpen = dialog.open;
  }
}, true);
