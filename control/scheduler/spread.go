package scheduler

import (
	"container/heap"
	"strings"
	"time"
)

// branch is a part of the cluster in the tree that the spread preferences define: one branch per value of the first
// label, below it one per value of the second, and so on. Without preferences the root is the only leaf.
type branch struct {
	// tasks counts the service's tasks on the nodes of this branch.
	tasks    int
	value    string
	children []*branch
	index    map[string]*branch
	leaf     candidateHeap
}

// candidate is a node that may take the next task, with the values that Less compares.
type candidate struct {
	node    *node
	failing bool
	lasting int
	service int
	hasData bool
	total   int
	turn    int
}

// insert adds a node below the branch.
func (b *branch) insert(now time.Time, g *group, n *node, keys []string) {
	b.tasks += n.lasting(g.serviceID)
	if len(keys) == 0 {
		heap.Push(&b.leaf, &candidate{
			n, n.failing(now, g.version), n.lasting(g.serviceID), n.services[g.serviceID], g.mayHaveData(n), n.total,
			len(b.leaf),
		})
		return
	}
	if b.index == nil {
		b.index = map[string]*branch{}
	}
	value := label(n, keys[0])
	child := b.index[value]
	if child == nil {
		child = &branch{value: value}
		b.index[value] = child
		b.children = append(b.children, child)
	}
	child.insert(now, g, n, keys[1:])
}

// label returns the value of the node's label that a spread descriptor names, "" if there is none.
func label(n *node, descriptor string) string {
	if key, ok := cutPrefixFold(descriptor, "node.labels."); ok {
		return n.Spec.Labels[key]
	}
	if key, ok := cutPrefixFold(descriptor, "engine.labels."); ok {
		return n.Description.Engine.Labels[key]
	}
	return ""
}

func cutPrefixFold(s, prefix string) (string, bool) {
	if len(s) > len(prefix) && strings.EqualFold(s[:len(prefix)], prefix) {
		return s[len(prefix):], true
	}
	return "", false
}

// best returns the node that takes the next task, nil when none is left.
func (b *branch) best() *node {
	path := b.path(nil)
	if path == nil {
		return nil
	}
	return path[len(path)-1].leaf[0].node
}

// path returns the branches from b to the leaf whose best node takes the next task. At every fork it chooses the
// branch in which the service has the fewest tasks. It returns nil if no node is left.
func (b *branch) path(path []*branch) []*branch {
	path = append(path, b)
	if b.index == nil {
		if len(b.leaf) == 0 {
			return nil
		}
		return path
	}
	var next *branch
	for _, c := range b.children {
		if !c.empty() && (next == nil || c.tasks < next.tasks) {
			next = c
		}
	}
	if next == nil {
		return nil
	}
	return next.path(path)
}

func (b *branch) empty() bool {
	if b.index == nil {
		return len(b.leaf) == 0
	}
	for _, c := range b.children {
		if !c.empty() {
			return false
		}
	}
	return true
}

// recordPlacement counts the task that was just assigned to the best node, and removes the node if it may not take
// another.
func (b *branch) recordPlacement(g *group, n *node, refused refusals) {
	path := b.path(nil)
	for _, on := range path {
		on.tasks++
	}
	leaf := path[len(path)-1]
	if !g.admit(n, refused) {
		heap.Pop(&leaf.leaf)
		return
	}
	top := leaf.leaf[0]
	top.lasting, top.service, top.total = n.lasting(g.serviceID), n.services[g.serviceID], n.total
	heap.Fix(&leaf.leaf, 0)
}

// candidateHeap is a heap, the best place on top.
type candidateHeap []*candidate

func (h candidateHeap) Len() int      { return len(h) }
func (h candidateHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }

// Less orders nodes as the package comment says. Equal nodes keep the order of insertion.
func (h candidateHeap) Less(i, j int) bool {
	a, b := h[i], h[j]
	if a.failing != b.failing {
		return b.failing
	}
	if a.lasting != b.lasting {
		return a.lasting < b.lasting
	}
	if a.service != b.service {
		return a.service < b.service
	}
	if a.hasData != b.hasData {
		return a.hasData
	}
	if a.total != b.total {
		return a.total < b.total
	}
	return a.turn < b.turn
}

// Push is for container/heap.
func (h *candidateHeap) Push(x any) { *h = append(*h, x.(*candidate)) }

// Pop is for container/heap.
func (h *candidateHeap) Pop() any {
	last := len(*h) - 1
	p := (*h)[last]
	*h = (*h)[:last]
	return p
}
