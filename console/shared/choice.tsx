/** A segmented control, which selects one of a few visible options. */
import type { ComponentChildren, JSX } from 'preact';

interface ChoiceProps<T extends string> {
  readonly name: string;
  readonly options: readonly (readonly [T, ComponentChildren])[];
  readonly value: T;
  readonly onChange: (value: T) => void;
}

export function Choice<T extends string>(props: ChoiceProps<T>): JSX.Element {
  const { name, options, value, onChange } = props;
  return (
    <fieldset class="choice" aria-label={name}>
      {options.map(([option, label]) => (
        <button
          type="button"
          key={option}
          aria-pressed={option === value}
          onClick={() => onChange(option)}
        >
          {label}
        </button>
      ))}
    </fieldset>
  );
}
