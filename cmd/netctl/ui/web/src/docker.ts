// The parts of Docker's types that the page reads.

export interface UpdateConfig {
  Parallelism?: number;
  /** In nanoseconds. */
  Delay?: number;
  Order?: string;
  FailureAction?: string;
  Monitor?: number;
  MaxFailureRatio?: number;
}

export interface ContainerSpec {
  Image: string;
  Command?: string[];
  Args?: string[];
  User?: string;
  Dir?: string;
  Hostname?: string;
  TTY?: boolean;
  Env?: string[];
  Healthcheck?: {
    Test?: string[];
    Interval?: number;
    Timeout?: number;
    Retries?: number;
    StartPeriod?: number;
    StartInterval?: number;
  };
  Mounts?: { Type: string; Source?: string; Target: string; ReadOnly?: boolean }[];
  Secrets?: { SecretName: string; File?: { Name: string } }[];
  Configs?: { ConfigName: string; File?: { Name: string } }[];
}

export interface ServiceSpec {
  Labels?: Record<string, string>;
  Mode: { Replicated?: { Replicas?: number } };
  UpdateConfig?: UpdateConfig;
  RollbackConfig?: UpdateConfig;
  TaskTemplate: {
    ForceUpdate?: number;
    Resources?: Record<string, { NanoCPUs?: number; MemoryBytes?: number; Pids?: number }>;
    Placement?: { Constraints?: string[] };
    Networks?: { Target: string; Aliases?: string[] }[];
    RestartPolicy?: { Condition?: string; Delay?: number; MaxAttempts?: number; Window?: number };
    ContainerSpec: ContainerSpec;
  };
}

export interface Service {
  ID: string;
  Version: { Index: number };
  Spec: ServiceSpec;
  PreviousSpec?: ServiceSpec;
  Endpoint?: { VirtualIPs?: { NetworkID: string; Addr?: string }[] };
}

export interface Node {
  ID: string;
  Description: { Engine?: { Labels?: Record<string, string> } };
  Status: { State: string };
  ManagerStatus?: { Leader?: boolean; Reachability: string };
  Version: { Index: number };
  Spec: { Role: string; Availability: string; Labels?: Record<string, string> };
}

export interface DockerEvent {
  Type: string;
  Action: string;
  Actor: { ID: string; Attributes?: Record<string, string> };
  scope: string;
  time: number;
  timeNano: number;
}
