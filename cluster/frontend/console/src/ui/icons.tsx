/** Line drawings of 20 by 20. */
const PATHS = {
  query: "M4 5.5 8 10l-4 4.5M10 15h6",
  tables: "M3 5.5A1.5 1.5 0 0 1 4.5 4h11A1.5 1.5 0 0 1 17 5.5v9a1.5 1.5 0 0 1-1.5 1.5h-11A1.5 1.5 0 0 1 3 14.5zM3 8.5h14M8 8.5V16",
  load: "M10 13V3.5M6.5 7 10 3.5 13.5 7M3.5 12.5v2A1.5 1.5 0 0 0 5 16h10a1.5 1.5 0 0 0 1.5-1.5v-2",
  activity: "M2.5 10.5H6l2.5-6 3.5 11 2.5-5h3",
  cluster: "M4.5 3.5h11A1 1 0 0 1 16.5 4.5v3a1 1 0 0 1-1 1h-11a1 1 0 0 1-1-1v-3a1 1 0 0 1 1-1zM4.5 11.5h11a1 1 0 0 1 1 1v3a1 1 0 0 1-1 1h-11a1 1 0 0 1-1-1v-3a1 1 0 0 1 1-1zM6.5 6h.01M6.5 14h.01",
  play: "M6 4.2v11.6L15.5 10z",
  stop: "M6 6h8v8H6z",
  close: "m6 6 8 8M14 6l-8 8",
  plus: "M10 4.5v11M4.5 10h11",
  down: "m6 8 4 4 4-4",
  right: "m8 6 4 4-4 4",
  history: "M3.5 10a6.5 6.5 0 1 1 2 4.7M3.5 16v-3.5H7M10 6.5V10l2.5 1.5",
  options: "M3.5 6.5h7M14.5 6.5h2M3.5 13.5h2M9.5 13.5h7M12.5 4.5v4M7.5 11.5v4",
  code: "m7 6-4 4 4 4M13 6l4 4-4 4",
  sun: "M10 6.5a3.5 3.5 0 1 0 0 7 3.5 3.5 0 0 0 0-7zM10 2v1.5M10 16.5V18M2 10h1.5M16.5 10H18M4.3 4.3l1.1 1.1M14.6 14.6l1.1 1.1M4.3 15.7l1.1-1.1M14.6 5.4l1.1-1.1",
  moon: "M16.5 11.8A6.8 6.8 0 0 1 8.2 3.5a6.8 6.8 0 1 0 8.3 8.3z",
  half: "M10 3a7 7 0 1 0 0 14 7 7 0 0 0 0-14zM10 3v14M10 6l5.5-1M10 9.5l7-1M10 13l6.5-1",
  help: "M7.5 7.5a2.5 2.5 0 1 1 3.5 2.3c-.7.3-1 .8-1 1.7M10 14.2v.05",
  copy: "M7.5 7.5h8v8h-8zM12.5 7.5v-3h-8v8h3",
  download: "M10 3.5V12M6.5 9 10 12.5 13.5 9M4 16h12",
  search: "M9 4a5 5 0 1 0 0 10A5 5 0 0 0 9 4zM12.7 12.7 16.5 16.5",
  check: "m4.5 10.5 3.5 3.5 7.5-8",
  warning: "M10 4 2.8 16h14.4zM10 8.5v3.5M10 14v.05",
  file: "M5.5 3.5h6l3.5 3.5v9.5h-9.5zM11 3.5V7.5h4",
  logout: "M8.5 4h-4v12h4M8.5 10h8M13.5 7l3 3-3 3",
  sidebar: "M3.5 4.5h13v11h-13zM8 4.5v11",
} as const;

export type IconName = keyof typeof PATHS;

export function Icon({ name, size = 18 }: { name: IconName; size?: number }) {
  const fill = name === "play" || name === "stop" ? "currentColor" : "none";
  return (
    <svg viewBox="0 0 20 20" width={size} height={size} fill={fill} stroke="currentColor" stroke-width="1.5" stroke-linecap="round" stroke-linejoin="round" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}

/** Gamay is a grape. */
export function Mark({ size = 26 }: { size?: number }) {
  const berries = [[6, 9], [12, 7.6], [18, 9], [9, 14.2], [15, 14.2], [12, 19.6]] as const;
  return (
    <svg viewBox="0 0 24 24" width={size} height={size} aria-hidden="true" fill="var(--accent-fill)">
      {berries.map(([x, y]) => <circle key={`${x} ${y}`} cx={x} cy={y} r="3.3" />)}
      <path d="M12 4.2C12 2.5 13 1.5 14.6 1.2" fill="none" stroke="var(--good)" stroke-width="1.6" stroke-linecap="round" />
    </svg>
  );
}
