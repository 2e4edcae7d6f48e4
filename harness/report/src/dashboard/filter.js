// Hides the rows that do not contain every word of the filter.
function applyFilter() {
  const words = document.getElementById("filter").value.toLowerCase().split(/\s+/);
  const attentionOnly = document.getElementById("attention").checked;
  for (const row of document.querySelectorAll("[data-search]")) {
    const text = row.dataset.search.toLowerCase();
    row.hidden = !words.every((word) => text.includes(word)) || (attentionOnly && !("attention" in row.dataset));
  }
  for (const section of document.querySelectorAll("section")) {
    section.hidden = !section.querySelector("[data-search]:not([hidden])");
  }
}
addEventListener("input", applyFilter);
// The browser restores the controls when the user comes back from a report.
addEventListener("pageshow", applyFilter);
