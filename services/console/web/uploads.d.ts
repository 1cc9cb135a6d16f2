// The responses of /api/operations/sources and /api/operations/upload.

interface Feed {
  name: string;
  is_queue: boolean;
  activity: "unknown" | "failing" | "standby" | "copying" | "running";
  updated: number | null;
  waiting: number | null;
  rejected: number | null;
  withheld_deletes: number | null;
  findings: Finding[];
}

interface Sources {
  at: number;
  has_listings: boolean | null;
  /** Null until the processes have been asked once. */
  feeds: Feed[] | null;
  quarantine: Part<Quarantine>;
}

interface LoadChanges {
  new: number;
  cheaper: number;
  sold: number;
  reopened: number;
  price_rises: number;
  erased_sales: number;
  is_older: boolean;
  absent: number | null;
  absent_examples: string[];
  absent_unknown?: string;
  absent_obstacle?: string;
  absent_excess?: string;
  not_covered?: string;
  marked_absent?: number;
}

interface LoadReport {
  /** A report that an earlier release has stored has neither these nor `not_compared`. */
  changes?: LoadChanges;
  not_compared?: string;
  lines: number;
  rejected: number;
  stale: number;
  offers: number;
  sales: number;
  hidden_listings: number;
  resumed_behind?: number;
}

interface DryRun extends LoadReport {
  listings: number;
  deletes: number;
  failed_check: string | null;
  coverage: Record<string, number>;
  columns: {
    column: string;
    fields: string[];
    mapped_to?: string[];
    values: number;
    unreadable: number;
    example: string | null;
    read_as: string | null;
  }[];
}

interface Upload {
  id: number;
  name: string;
  bytes: number;
  stage: "receiving" | "suggesting" | "checking" | "review" | "loading" | "stopped" | "loaded";
  options: {
    encoding: string;
    sheet: string;
    time_zone: string;
    as_of: string;
    overwrite: boolean;
  };
  mapping: string | null;
  columns: { pointer: string; examples: string[]; values: [text: string, count: number][] }[];
  check: DryRun | null;
  result: LoadReport | null;
  messages: string[];
  error: string | null;
}

type MappingValue = string | number | boolean | string[];

interface MappingTable {
  [key: string]: MappingValue | MappingTable | undefined;
}

interface Uploads {
  revision: number;
  records: number;
  upload: Upload | null;
  entries: MappingTable | null;
  history: {
    id: number;
    name: string;
    started: number;
    mapping: string;
    result: LoadReport | null;
  }[];
}
