// A plot over time. Its legend shows the newest values, or those under the pointer.

import "uplot/dist/uPlot.min.css";
import "./chart.css";
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import type { Maybe } from "../api/client";
import { clock } from "./format";
import { isDark } from "./scheme";
import { NONE, UNKNOWN } from "./status";

export interface Series {
  label: string;
  /** A colour token, such as `--series-1`. */
  colour: string;
  /** One per time. A missing value is a gap. */
  values: Maybe<number>[];
  isFilled?: boolean;
  /** Whether a missing value is unknown. Otherwise there was nothing to measure. */
  isGapUnknown?: boolean;
}

/** A labelled period. It lasts until the next one starts. */
export interface Period {
  startMs: number;
  label: string;
  colour: string;
}

interface ChartProps {
  title: string;
  hint?: ComponentChildren;
  timesMs: number[];
  /** The width of the time axis. It ends at the newest time. */
  spanMs: number;
  series: Series[];
  format: (value: number) => string;
  /** Default: `format`. */
  formatAxis?: (value: number) => string;
  /** Whether the axis has steps of 1,024. */
  isBytes?: boolean;
  /** The least value at the top of the axis. */
  minTop?: number;
  periods?: Period[];
  /** Shown if there is no value. */
  emptyText?: string;
  height?: number;
}

const BYTE_STEPS = Array.from({ length: 52 }, (_, power) => 2 ** power);
const FONT = '"Inter Variable", system-ui, sans-serif';

export function Chart(props: ChartProps) {
  const { title, hint, timesMs, series, format, height = 150 } = props;
  const host = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  const latest = useRef(props);
  latest.current = props;
  const [pointed, setPointed] = useState<number | null>(null);
  const data = (): uPlot.AlignedData => [timesMs, ...series.map(({ values }) => values.map((value) => value ?? null))];

  useEffect(() => {
    const element = host.current!;
    const size = () => ({ width: element.clientWidth, height });
    const chart = new uPlot({ ...size(), ...options(element, latest, setPointed) }, data(), element);
    const observer = new ResizeObserver(() => chart.setSize(size()));
    observer.observe(element);
    plot.current = chart;
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, [isDark.value, series.map(({ label }) => label).join()]);
  useEffect(() => plot.current?.setData(data()), [timesMs]);

  const index = pointed ?? timesMs.length - 1;
  const isEmpty = series.every(({ values }) => values.every((value) => value == null));
  return (
    <section class="card chart" aria-label={title}>
      <div class="card-title">
        <h2>{title}</h2>
        <span class="muted">{pointed === null ? hint : `at ${clock(timesMs[index] ?? 0)}`}</span>
      </div>
      <dl class="legend">
        {series.map(({ label, colour, values, isGapUnknown }) => (
          <div style={{ "--colour": `var(${colour})` }}>
            <dt>{label}</dt>
            <dd>{values[index] == null ? (isGapUnknown ? UNKNOWN : NONE) : format(values[index])}</dd>
          </div>
        ))}
      </dl>
      <div class="plot" style={{ height: `${height}px` }}>
        <div ref={host} aria-hidden="true" />
        {isEmpty && <p>{props.emptyText ?? "No data yet"}</p>}
      </div>
    </section>
  );
}

function options(
  element: HTMLElement,
  props: { current: ChartProps },
  onPoint: (index: number | null) => void,
): Omit<uPlot.Options, "width" | "height"> {
  const colours = new Map<string, string>();
  // A canvas understands neither variables nor `light-dark()`, so an element resolves them.
  function colour(token: string, alpha = 1): string {
    if (!colours.has(token)) {
      element.style.color = `var(${token})`;
      colours.set(token, getComputedStyle(element).color);
    }
    return colours.get(token)!.replace(")", `, ${alpha})`);
  }

  function drawPeriods(chart: uPlot) {
    const { ctx, bbox } = chart;
    const { periods = [] } = props.current;
    const x = (ms: number) => Math.max(bbox.left, chart.valToPos(ms, "x", true));
    const unit = devicePixelRatio;
    ctx.save();
    ctx.font = `600 ${11 * unit}px ${FONT}`;
    ctx.textAlign = "left";
    ctx.textBaseline = "alphabetic";
    periods.forEach((period, index) => {
      const next = periods[index + 1];
      const left = x(period.startMs);
      const width = (next ? x(next.startMs) : bbox.left + bbox.width) - left;
      ctx.fillStyle = colour(period.colour, 0.06);
      ctx.fillRect(left, bbox.top, width, bbox.height);
      ctx.fillStyle = colour(period.colour);
      ctx.fillRect(left, bbox.top - 3 * unit, width, 3 * unit);
      if (ctx.measureText(period.label).width + 6 * unit < width) ctx.fillText(period.label, left, bbox.top - 8 * unit);
    });
    ctx.restore();
  }

  const { series, format, formatAxis = format, isBytes, minTop = 1, periods } = props.current;
  const axis = { stroke: colour("--text-muted"), font: `11px ${FONT}`, ticks: { show: false } };
  return {
    ms: 1,
    padding: [periods ? 22 : 8, 8, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, points: { size: 6 } },
    scales: {
      x: {
        range() {
          const end = props.current.timesMs.at(-1) ?? Date.now();
          return [end - props.current.spanMs, end];
        },
      },
      y: { range: (_chart, _min, max) => [0, Math.max((max ?? 0) * 1.1, minTop)] },
    },
    axes: [
      {
        ...axis,
        size: 24,
        space: 80,
        grid: { show: false },
        // A label at the right edge would be cut.
        values: (chart, times, _axis, _space, step) =>
          times.map((ms) =>
            chart.valToPos(ms, "x") > chart.bbox.width / devicePixelRatio - 18
              ? null
              : clock(ms).slice(0, step < 60_000 ? 8 : 5),
          ),
      },
      {
        ...axis,
        size: 66,
        space: 24,
        grid: { stroke: colour("--border"), width: 1 },
        ...(isBytes && { incrs: BYTE_STEPS }),
        values: (_chart, values) => values.map((value) => (value === 0 ? "0" : formatAxis(value))),
      },
    ],
    series: [
      {},
      ...series.map((line) => ({
        stroke: colour(line.colour),
        fill: line.isFilled ? colour(line.colour, 0.12) : undefined,
        width: 1.5,
        // A value between two gaps has no line, so it gets a point.
        points: { show: false, size: 4, fill: colour(line.colour), filter: isolatedPoints },
      })),
    ],
    hooks: { drawClear: [drawPeriods], setCursor: [(chart) => onPoint(chart.cursor.idx ?? null)] },
  };
}

function isolatedPoints(chart: uPlot, series: number): number[] {
  const values = [...chart.data[series]!];
  return values.flatMap((value, at) => (value != null && values[at - 1] == null && values[at + 1] == null ? at : []));
}
