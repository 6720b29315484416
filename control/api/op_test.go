package api

import (
	"encoding/json"
	"testing"
)

// TestOpDecodesInAnyLayout checks that the order of an operation's fields does not matter.
func TestOpDecodesInAnyLayout(t *testing.T) {
	for _, text := range []string{
		`{"Action":"update","IfVersion":7,"Kind":"task","Object":{"ID":"t"}}`,
		`{"Action":"update","Kind":"task","Object":{"ID":"t"},"IfVersion":7}`,
		`{"Action":"update","IfVersion":7,"Object":{"ID":"t"},"Kind":"task"}`,
		`{"Object":{"ID":"t","Labels":{"a":"","Object":"b"}},"Action":"update","IfVersion":7,"Kind":"task"}`,
		`{ "Action": "update", "IfVersion": 7, "Kind": "task", "Object": {"ID": "t"} }`,
	} {
		var op Op
		raw := []byte(text)
		if err := json.Unmarshal(raw, &op); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if op.Action != ActionUpdate || op.IfVersion != 7 || KeyOf(op.Object) != (Key{KindTask, "t"}) {
			t.Errorf("%s gives %+v", text, op)
		}
		if string(raw) != text {
			t.Errorf("the input was changed to %s", raw)
		}
	}
}
