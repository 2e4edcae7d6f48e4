// Reveals the warnings whose time has come, also on a page that stays open.
function revealOverdue() {
  for (const warning of document.querySelectorAll(".overdue")) {
    if (Date.now() / 1000 >= Number(warning.dataset.from)) warning.hidden = false;
  }
}
revealOverdue();
setInterval(revealOverdue, 60_000);
