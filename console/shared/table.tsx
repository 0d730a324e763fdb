/** A table that becomes a list on a phone, with each row's first cell on its own line. */
import type { ComponentChildren, JSX } from 'preact';
import './table.css';

interface TableProps {
  /** The label for screen readers. The class `{name}-table` also sets the column widths. */
  readonly name: string;
  /** The column headings. An empty heading marks a column of buttons. */
  readonly headings: readonly string[];
  readonly children: ComponentChildren;
}

export function Table({ name, headings, children }: TableProps): JSX.Element {
  return (
    <table
      class={`table ${name}-table ${headings.at(-1) === '' ? 'has-buttons' : ''}`}
      aria-label={name}
    >
      <thead>
        <tr>{headings.map((head) => (head ? <th key={head}>{head}</th> : <td key={head} />))}</tr>
      </thead>
      <tbody>{children}</tbody>
    </table>
  );
}
