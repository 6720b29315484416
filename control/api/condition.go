package api

// ProblemCode identifies a type of problem, or the cause of a task's status. Package problem declares the codes.
type ProblemCode string

// Condition is a problem that a node has detected on itself.
type Condition struct {
	Code ProblemCode
	// Object distinguishes the conditions of one code, for example by naming a port or another node. Without an
	// Object, the Message distinguishes them.
	Object string `json:",omitempty"`
	// Message explains the condition to users. It contains names that users choose, so code must never inspect it.
	Message string
}
