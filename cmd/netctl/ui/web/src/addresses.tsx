// The floating addresses on the Cluster screen.

import { get } from "./api";
import { candidates, details, tone } from "./floating";
import type { Addresses } from "./generated";
import { useLoad } from "./hooks";
import { Failure, Notes, ServiceLink, Table } from "./widgets";

const refreshMs = 3000;

const load = () =>
  get<Addresses>("api/shoal/addresses").catch((error): Addresses => {
    if (error.cause === 404) return { Addresses: [] }; // the daemon is older than floating addresses
    throw error;
  });

export function AddressTable() {
  const { value, error } = useLoad("", load, refreshMs);
  if (!value?.Addresses?.length) return null;
  return (
    <>
      <h2>Floating addresses</h2>
      <Failure text={error} />
      <Table
        caption="Floating addresses"
        rows={value.Addresses}
        id={(a) => a.ID}
        none=""
        columns={{
          Name: (a) => a.Name,
          Address: (a) => a.Addrs?.map((addr) => <div key={addr}>{addr}</div>),
          Holder: (a) => <span class={`badge ${tone(a)}`}>{a.Holder || "none"}</span>,
          Candidates: candidates,
          Services: (a) =>
            a.Services?.map((name) => (
              <div key={name} class="unbroken">
                <ServiceLink name={name} />
              </div>
            )),
          Details: (a) => details(a).map((line) => <div key={line}>{line}</div>),
        }}
      />
      <Notes notes={value.Notes} />
    </>
  );
}
