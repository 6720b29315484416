package problem

// Problems of overloaded clusters.
var (
	// ClusterCongested is reported for late heartbeats among 10 or more nodes.
	ClusterCongested = define("cluster-congested", KindNode, Notice, "Node {node} leads a congested cluster",
		"Add CPUs, or deploy fewer services concurrently.")
)
