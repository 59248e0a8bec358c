/** Strokes on a grid of 16 × 16. */
const PATHS = {
  overview: "M2.5 2.5h4v4h-4zM9.5 2.5h4v4h-4zM2.5 9.5h4v4h-4zM9.5 9.5h4v4h-4z",
  events: "M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8M8 4.5V8l2.5 1.5",
  durability: "M8 1.8 13.2 3.6v4.2c0 3-2.1 5.3-5.2 6.4C4.9 13.1 2.8 10.8 2.8 7.8V3.6zM5.8 8l1.6 1.6 2.9-3.1",
  topics: "M2.5 4h7m3 0h1M2.5 8h3m3 0h5M2.5 12h8m3 0h0",
  producers: "M2.5 6h4v4h-4zM6.5 8h7M11 5.5 13.5 8 11 10.5",
  groups: "M2 8h4m0 0c2.5 0 1.5-4.5 4.5-4.5M6 8c2.5 0 1.5 4.5 4.5 4.5M10.5 2h3v3h-3zM10.5 11h3v3h-3z",
  transactions: "M2.5 5h11M11 2.5 13.5 5 11 7.5M13.5 11h-11M5 8.5 2.5 11 5 13.5",
  clients: "M2.5 3h11v7.5h-11zM8 10.5v3M5.5 13.5h5",
  backups: "M2 3h12v3H2zM3 6v7h10V6M6.5 8.8h3",
  links: "M6.5 5H4.8a3 3 0 0 0 0 6h1.7M9.5 5h1.7a3 3 0 0 1 0 6H9.5M5.5 8h5",
  security: "M3.5 7h9v6.5h-9zM5.5 7V4.8a2.5 2.5 0 0 1 5 0V7M8 9.7v1.2",
  check: "M3.5 8.5 6.5 11.5 12.5 4.5",
  warning: "M8 2.2 14.3 13.3H1.7zM8 6.5v3M8 11.4v.1",
  error: "M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8M8 4.8v3.7M8 11v.1",
  info: "M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8M8 7.5v3.7M8 5v.1",
  close: "M4 4l8 8M12 4l-8 8",
  plus: "M8 3v10M3 8h10",
  search: "M7 2.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9M10.4 10.4 13.5 13.5",
  left: "M10 3.5 5.5 8l4.5 4.5",
  right: "M6 3.5 10.5 8 6 12.5",
  up: "M8 12.5v-9M4.5 7 8 3.5 11.5 7",
  down: "M8 3.5v9M4.5 9 8 12.5 11.5 9",
  play: "M5 3.2v9.6L12.5 8z",
  pause: "M5.5 3.5v9M10.5 3.5v9",
  theme: "M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2v12M8 5h3.5M8 8h5M8 11h3.5",
  logout: "M6.5 2.5H3v11h3.5M7 8h6.5M11 5.5 13.5 8 11 10.5",
};

export type IconName = keyof typeof PATHS;

/** A decorative icon. The text beside it carries the meaning. */
export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
