package dispatch

import (
	"context"
	"encoding/json"

	"shoal/control/api"
	"shoal/control/rpc"
)

// heartbeatReceiver is the leader's end of one heartbeat connection.
type heartbeatReceiver struct {
	dispatcher *Dispatcher
	nodeID     string
	// report is the last valid heartbeat, and message is its JSON. An idle node repeats the same heartbeat, which is
	// then not decoded and checked again.
	report  *api.Report
	message string
}

// AcceptHeartbeats returns the receiver for a node's heartbeat connection. See rpc.Config.Heartbeats.
func (d *Dispatcher) AcceptHeartbeats(nodeID string) rpc.HeartbeatReceiver {
	return &heartbeatReceiver{dispatcher: d, nodeID: nodeID}
}

// Receive processes a heartbeat, which is a report without statuses.
func (r *heartbeatReceiver) Receive(ctx context.Context, message []byte) error {
	if r.report == nil || r.message != string(message) {
		var report api.Report
		if err := json.Unmarshal(message, &report); err != nil {
			return api.Errorf(api.Invalid, "invalid heartbeat: %w", err)
		}
		if report.Node != nil || len(report.Tasks) > 0 {
			return api.Errorf(api.Invalid, "invalid heartbeat: it contains statuses, which belong in a report")
		}
		if err := r.dispatcher.checkReportOf(r.nodeID, report); err != nil {
			return err
		}
		r.report, r.message = &report, string(message)
	}
	return r.dispatcher.record(ctx, r.nodeID, *r.report)
}
