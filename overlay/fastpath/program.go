package fastpath

// After a change in bpf/, run `go generate ./overlay/fastpath`. It requires Debian's clang (`test/tools/setup/packages
// bpf`). TestGenerated checks that the generated files match the source.
//
//go:generate ./generate

// The names of the programs in bpf/programs.c. They are part of the pin names.
const (
	fromTask    = "from_task"
	fromGateway = "from_gateway"
	fromBridge  = "from_bridge"
	toBridge    = "to_bridge"
	toTask      = "to_task"
	fromWire    = "from_wire"
	toWire      = "to_wire"
)

// These constants are defined and documented in bpf/maps.h.
const (
	portKindPublished4   = uint8(bpfPortKindPORT_KIND_PUBLISHED4)
	portKindPublished6   = uint8(bpfPortKindPORT_KIND_PUBLISHED6)
	portKindClient       = uint8(bpfPortKindPORT_KIND_CLIENT)
	portKindHostMode4    = uint8(bpfPortKindPORT_KIND_HOST_MODE4)
	portKindHostMode6    = uint8(bpfPortKindPORT_KIND_HOST_MODE6)
	portKindFloatingAddr = uint8(bpfPortKindPORT_KIND_FLOATING_ADDR)

	portFlagCheckClientPort   = uint8(bpfPortFlagPORT_FLAG_CHECK_CLIENT_PORT)
	portFlagAllowNew          = uint8(bpfPortFlagPORT_FLAG_ALLOW_NEW)
	portFlagAllowNewByAddr    = uint8(bpfPortFlagPORT_FLAG_ALLOW_NEW_BY_ADDR)
	portFlagCheckClientPrefix = uint8(bpfPortFlagPORT_FLAG_CHECK_CLIENT_PREFIX)
	portFlagHostMode          = uint8(bpfPortFlagPORT_FLAG_HOST_MODE)
	portFlagDirectReturn      = uint8(bpfPortFlagPORT_FLAG_DIRECT_RETURN)
	portFlagFloating          = uint8(bpfPortFlagPORT_FLAG_FLOATING)

	gatewayVNI       = uint32(bpfSharedConstGATEWAY_VNI)
	maxClientLinks   = int(bpfSharedConstMAX_CLIENT_LINKS)
	maxLayer3Links   = int(bpfSharedConstMAX_LAYER3LINKS)
	portKeyVRIDShift = uint32(bpfSharedConstPORT_KEY_VRID_SHIFT)
	portKeyHasAddrID = uint32(bpfSharedConstPORT_KEY_HAS_ADDR_ID)
)
