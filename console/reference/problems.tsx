/** A table of error codes with their HTTP status and meaning. */
import type { JSX } from 'preact';
import type { Description } from './document.ts';

interface ProblemsProps {
  readonly codes: readonly string[];
  readonly problems: Description['problems'];
}

export function Problems({ codes, problems }: ProblemsProps): JSX.Element | null {
  if (codes.length === 0) return null;
  return (
    <table class="ref-table" aria-label="Errors">
      <tbody>
        {codes.map((code) => {
          const { status, title, retryable } = problems.codes[code] ?? {};
          return (
            <tr key={code}>
              <th scope="row">
                <span class="number">{status}</span> <code>{code}</code>
              </th>
              <td>
                {title}
                {retryable && <span class="soft"> · retryable</span>}
              </td>
            </tr>
          );
        })}
      </tbody>
    </table>
  );
}
