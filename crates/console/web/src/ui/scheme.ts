// The light or dark colour scheme. It follows the system until the user chooses the other one.

import { computed, effect, signal } from "@preact/signals";

const KEY = "duolog.theme";
const system = matchMedia("(prefers-color-scheme: dark)");
const isSystemDark = signal(system.matches);
const choice = signal(localStorage.getItem(KEY));
system.addEventListener("change", () => (isSystemDark.value = system.matches));

export const isDark = computed(() => (choice.value ? choice.value === "dark" : isSystemDark.value));

effect(() => {
  document.documentElement.dataset.theme = isDark.value ? "dark" : "light";
});

export function toggleScheme() {
  const other = isDark.value ? "light" : "dark";
  choice.value = isDark.value === isSystemDark.value ? other : null;
  if (choice.value) localStorage.setItem(KEY, choice.value);
  else localStorage.removeItem(KEY);
}
