const COLOURS = /\x1b\[[\d;]*m/g;
const CONTROLS = /[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g;

/** Drops terminal colours, and spells out characters that would hide or reorder text. */
export function printable(text: string): string {
  return text.replace(COLOURS, "").replace(CONTROLS, (control) => `\\u{${control.charCodeAt(0).toString(16)}}`);
}
