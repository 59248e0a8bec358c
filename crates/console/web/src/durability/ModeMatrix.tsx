// The four modes side by side, and the change from one to another.

import type { ComponentChildren } from "preact";
import { api, call, topicPath } from "../api/client";
import type { DurabilityMode, TopicDurability } from "../api/schema";
import { FormDialog, openDialog } from "../ui/dialog";
import { capitalize } from "../ui/format";
import { Notice } from "../ui/status";
import { AckDiagram, FAILURES, modeColour, ModeName, Outcome, TopicOutcome } from "./modes";

/** The guarantees in the list of modes hold from this number of replicas on. */
const REPLICAS_ASSUMED = 3;

export function ModeMatrix({ topic, modes }: { topic: TopicDurability; modes: DurabilityMode[] }) {
  const isCurrent = (mode: DurabilityMode) => mode.durability === topic.durability;
  const columns = modes.map((mode) => (isCurrent(mode) ? topic : mode));
  const column = (mode: DurabilityMode) => ({
    class: isCurrent(mode) ? "current" : undefined,
    style: { "--colour": `var(${modeColour(mode.durability)})` },
  });
  const row = (label: string, cell: (mode: DurabilityMode) => ComponentChildren) => (
    <tr>
      <th scope="row">{label}</th>
      {columns.map((mode) => (
        <td {...column(mode)}>{cell(mode)}</td>
      ))}
    </tr>
  );
  return (
    <div class="scroll">
      <table class="mode-matrix">
        <thead>
          <tr>
            <th scope="row">
              Replication/
              <wbr />
              flush
            </th>
            {columns.map((mode) => (
              <th scope="col" {...column(mode)}>
                <div>
                  <ModeName durability={mode.durability} />
                  <button
                    type="button"
                    class="button small"
                    aria-label={isCurrent(mode) ? `${mode.durability} is in use` : `Switch to ${mode.durability}`}
                    aria-disabled={isCurrent(mode)}
                    onClick={() => isCurrent(mode) || openDialog(<SwitchMode topic={topic} mode={mode} />)}
                  >
                    {isCurrent(mode) ? "In use" : "Switch"}
                  </button>
                </div>
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {row("Acknowledged when the record is", (mode) => (
            <>
              <AckDiagram mode={mode} />
              {capitalize(mode.acknowledged_when)}
            </>
          ))}
          {FAILURES.map(({ key, label }) =>
            row(label, (mode) => (
              <>
                {isCurrent(mode) ? <TopicOutcome topic={topic} failure={key} /> : <Outcome of={mode.survives[key]} />}
                {!isCurrent(mode) && topic.replicas < REPLICAS_ASSUMED && <small>with three replicas</small>}
              </>
            )),
          )}
        </tbody>
      </table>
    </div>
  );
}

function SwitchMode({ topic, mode }: { topic: TopicDurability; mode: DurabilityMode }) {
  const { durability } = mode;
  const isWeaker = FAILURES.some(({ key }) => topic.survives[key].kept && !mode.survives[key].kept);
  async function submit() {
    await call(api.PATCH("/api/v1/topics/{topic}/configs", { params: topicPath(topic.topic), body: { durability } }));
    return `The topic ${topic.topic} now uses ${durability}`;
  }
  return (
    <FormDialog
      title={`Switch ${topic.topic} to ${durability}?`}
      shape="wide"
      action="Switch mode"
      isDestructive={isWeaker}
      onSubmit={submit}
    >
      <p>
        New records are acknowledged when they are {mode.acknowledged_when}. Earlier records keep their guarantees.
        Producers need no restart.
      </p>
      <div class="card scroll">
        <table class="table">
          <thead>
            <tr>
              <th>Failure</th>
              <th>Now: {topic.durability}</th>
              <th>Then: {durability}</th>
            </tr>
          </thead>
          <tbody>
            {FAILURES.map(({ key, label }) => (
              <tr>
                <td>{label}</td>
                {[topic, mode].map(({ survives }) => (
                  <td>
                    <Outcome of={survives[key]} />
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {topic.replicas < REPLICAS_ASSUMED && (
        <Notice tone="warn">The new guarantees need three replicas. This topic has {topic.replicas}.</Notice>
      )}
    </FormDialog>
  );
}
