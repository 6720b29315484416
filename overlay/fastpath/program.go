package fastpath

// The generated files hold the programs. After a change in bpf/, `go generate ./overlay/fastpath` makes them
// anew, with Debian's clang (`test/tools/setup/packages bpf`). TestGenerated compares them with the source.
//
//go:generate ./generate

// These are the names of the programs.
const (
	fromTask    = "from_task"
	fromGateway = "from_gateway"
	fromBridge  = "from_bridge"
	toTask      = "to_task"
	fromWire    = "from_wire"
	toWire      = "to_wire"
)
