package csi

import (
	"context"
	"errors"
	"strings"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"shoal/control/api"
	"shoal/control/api/validate"
)

// answerMax is the longest answer of a driver, in bytes. The interface allows 4 KiB for a map and less for any other
// field.
const answerMax = 32 << 10

// timeouts bound how long a driver may take. Tests shorten them.
type timeouts struct {
	// probe is for questions that a driver answers from its memory.
	probe time.Duration
	// call is for a call that may format or attach a disk. It is repeated, for drivers go on meanwhile.
	call time.Duration
	// pause is the time between two questions whether a driver still works.
	pause time.Duration
	// start is for a driver to come back while a task waits for its volume.
	start time.Duration
}

var defaultTimeouts = timeouts{
	probe: 10 * time.Second, call: 2 * time.Minute, pause: 5 * time.Second, start: 30 * time.Second,
}

// driver is a storage driver that listens on a socket of this node.
type driver struct {
	name       string
	conn       *grpc.ClientConn
	controller spec.ControllerClient
	node       spec.NodeClient
	// controls is set if the driver makes and deletes volumes, attaches if it must publish them to a node before that
	// can mount them, stages if it mounts a volume once for all tasks of the node, and topology if it heeds where a
	// volume is wanted.
	controls, attaches, stages, topology bool
	// countsWriters and nodeCountsWriters are set if the driver's controller and its part for nodes tell a volume with
	// one writer on its node from one with several.
	countsWriters, nodeCountsWriters bool
	// info is what the driver tells about this node, nil if it does nothing for nodes.
	info *swarm.NodeCSIInfo
}

// connect returns the driver behind a socket and asks what it can do.
func connect(ctx context.Context, name, socket string) (*driver, error) {
	conn, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(answerMax)), grpc.WithMaxHeaderListSize(answerMax),
		grpc.WithUnaryInterceptor(hideSecrets))
	if err != nil {
		return nil, api.Errorf(api.Unavailable, "connect to storage driver %s: %w", name, err)
	}
	d := &driver{name: name, conn: conn, controller: spec.NewControllerClient(conn), node: spec.NewNodeClient(conn)}
	if err := d.probe(ctx); err != nil {
		_ = conn.Close() // it was never used
		return nil, d.wrap("respond", err)
	}
	return d, nil
}

// hideSecrets replaces the contents of a call's secrets in the driver's error: users, logs and the disks of managers
// get that.
func hideSecrets(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	err := invoke(ctx, method, request, reply, conn, options...)
	with, has := request.(interface{ GetSecrets() map[string]string })
	if err == nil || !has {
		return err
	}
	answer := status.Convert(err)
	text := answer.Message()
	for _, secret := range with.GetSecrets() {
		if secret = strings.TrimSpace(secret); secret != "" { // drivers ignore the end of a file's last line
			text = strings.ReplaceAll(text, secret, "(secret)")
		}
	}
	return status.Error(answer.Code(), text)
}

// alive returns an error if the driver does not answer, or says that it cannot work.
func (d *driver) alive(ctx context.Context) error {
	answer, err := spec.NewIdentityClient(d.conn).Probe(ctx, &spec.ProbeRequest{})
	if err != nil {
		return d.wrap("respond", err)
	}
	if answer.GetReady() != nil && !answer.GetReady().GetValue() {
		return api.Errorf(api.Unavailable, "the storage driver %s is not ready", d.name)
	}
	return nil
}

// probe asks what the driver can do.
func (d *driver) probe(ctx context.Context) error {
	plugin, err := spec.NewIdentityClient(d.conn).GetPluginCapabilities(ctx, &spec.GetPluginCapabilitiesRequest{})
	if err != nil {
		return err
	}
	for _, c := range plugin.GetCapabilities() {
		switch c.GetService().GetType() {
		case spec.PluginCapability_Service_CONTROLLER_SERVICE:
			d.controls = true
		case spec.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS:
			d.topology = true
		}
	}
	if d.controls {
		if err := d.probeController(ctx); err != nil {
			return err
		}
	}
	return d.probeNode(ctx)
}

func (d *driver) probeController(ctx context.Context) error {
	can, err := d.controller.ControllerGetCapabilities(ctx, &spec.ControllerGetCapabilitiesRequest{})
	if err != nil {
		return err
	}
	d.controls = false
	for _, c := range can.GetCapabilities() {
		switch c.GetRpc().GetType() {
		case spec.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME:
			d.controls = true
		case spec.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME:
			d.attaches = true
		case spec.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER:
			d.countsWriters = true
		}
	}
	return nil
}

func (d *driver) probeNode(ctx context.Context) error {
	told, err := d.node.NodeGetInfo(ctx, &spec.NodeGetInfoRequest{})
	if status.Code(err) == codes.Unimplemented {
		return nil // it only makes volumes
	}
	if err != nil {
		return err
	}
	if told.GetNodeId() == "" && d.attaches {
		return errors.New("the driver returned no ID for this node")
	}
	info := swarm.NodeCSIInfo{
		PluginName: d.name, NodeID: told.GetNodeId(), MaxVolumesPerNode: told.GetMaxVolumesPerNode(),
	}
	if at := told.GetAccessibleTopology(); at != nil {
		info.AccessibleTopology = &swarm.Topology{Segments: at.GetSegments()}
	}
	if err := validate.Reported("the driver's node information", info); err != nil {
		return err
	}
	can, err := d.node.NodeGetCapabilities(ctx, &spec.NodeGetCapabilitiesRequest{})
	if err != nil {
		return err
	}
	for _, c := range can.GetCapabilities() {
		switch c.GetRpc().GetType() {
		case spec.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME:
			d.stages = true
		case spec.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER:
			d.nodeCountsWriters = true
		}
	}
	d.info = &info
	return nil
}

// wrap says which driver did not do what. It keeps the driver's words, but not those of the protocol around them.
func (d *driver) wrap(what string, err error) error {
	text := err.Error()
	if s, ok := status.FromError(err); ok {
		text = s.Message()
	}
	return &driverError{
		text: "the storage driver " + d.name + " failed to " + what + ": " + validate.SanitizeMessage(text),
		code: status.Code(err),
	}
}

// driverError is the answer of a driver that has failed.
type driverError struct {
	text string
	code codes.Code
}

func (e *driverError) Error() string { return e.text }

// final reports whether the driver has decided. After any other error it may still be at work, or have made the volume.
func (e *driverError) final() bool {
	switch e.code {
	case codes.Canceled, codes.DeadlineExceeded, codes.Unavailable, codes.Aborted, codes.AlreadyExists,
		codes.ResourceExhausted: // which is also an answer that is too long
		return false
	}
	return true
}
