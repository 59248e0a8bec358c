// The fields of forms. They are uncontrolled: a form reads them by name when it is submitted.

import type { ComponentChildren, JSX } from "preact";
import { useId } from "preact/hooks";

interface Labelled {
  label: string;
  name: string;
  hint?: ComponentChildren;
}

function Field(props: Labelled & { children: (attributes: object) => ComponentChildren }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{props.label}</label>
      {props.children({ id, name: props.name, "aria-describedby": props.hint ? `${id}-hint` : undefined })}
      {props.hint && <small id={`${id}-hint`}>{props.hint}</small>}
    </div>
  );
}

export function Input({ label, name, hint, ...rest }: Labelled & JSX.IntrinsicElements["input"]) {
  return <Field {...{ label, name, hint }}>{(attributes) => <input {...attributes} {...rest} />}</Field>;
}

export function TextArea({ label, name, hint, ...rest }: Labelled & JSX.IntrinsicElements["textarea"]) {
  return <Field {...{ label, name, hint }}>{(attributes) => <textarea {...attributes} {...rest} />}</Field>;
}

interface SelectProps extends Labelled {
  /** Maps each value to its label. */
  options: Record<string, string>;
  initial?: string;
  onChange?: (value: string) => void;
}

export function Select({ options, initial, onChange, ...field }: SelectProps) {
  return (
    <Field {...field}>
      {(attributes) => (
        <select {...attributes} onChange={(event) => onChange?.(event.currentTarget.value)}>
          {Object.entries(options).map(([value, label]) => (
            <option value={value} {...{ defaultSelected: value === initial }}>
              {label}
            </option>
          ))}
        </select>
      )}
    </Field>
  );
}

type CheckboxAttribute = "name" | "value" | "checked" | "defaultChecked" | "onChange";

export function Checkbox({
  label,
  ...rest
}: { label: string } & Pick<JSX.IntrinsicElements["input"], CheckboxAttribute>) {
  return (
    <label class="checkbox">
      <input type="checkbox" {...rest} /> {label}
    </label>
  );
}

/** The number in a field, or undefined if it is empty. */
export const optionalNumber = (text: string) => (text.trim() === "" ? undefined : Number(text));

/** Parses one `name=value` per line. */
export function pairs(text: string): [string, string][] {
  const lines = text.split(/\r?\n/).filter((line) => line.trim() !== "");
  return lines.map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`The line “${line}” is not of the form name=value.`);
    return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
  });
}
