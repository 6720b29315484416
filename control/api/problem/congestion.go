package problem

// Problems of overloaded clusters.
var (
	// ClusterCongested is reported from 10 nodes, when a tenth of them, and at least 3, are late.
	ClusterCongested = define("cluster-congested", KindNode, Notice, "Node {node} leads a congested cluster",
		"Updates and failovers take longer. Deploy fewer services at a time, or add CPUs.")
)
