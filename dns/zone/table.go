package zone

import (
	"maps"
	"net/netip"
	"slices"
)

// table has what the services of a network claim, by key. It is divided into pages of parts, so that a change copies
// only the pages and parts of the changed keys.
type table[K comparable, T, V any] struct {
	pages []*page[K, T, V]
	size  int // number of keys
	part  func(K) uint32
	// combine makes one value of all claims to a key, which are in the order of the services.
	combine func([]claim[T]) V
}

type page[K comparable, T, V any] [partsEach]map[K]entry[T, V]

// entry is the value of a key, with the claims that it was made from.
type entry[T, V any] struct {
	value  V
	claims []claim[T]
}

// claim is what one service says about a key. What a higher rank means is up to the table.
type claim[T any] struct {
	by    *Service
	rank  rank
	value T
}

type rank uint8

// claims are those of some services.
type claims[K comparable, T any] map[K][]claim[T]

func (c claims[K, T]) add(key K, by *Service, r rank, value T) {
	c[key] = append(c[key], claim[T]{by, r, value})
}

const (
	// entriesEach is the number of entries in a part of a full table, at which a change copies little.
	entriesEach = 16
	// partsEach is the number of parts in a page.
	partsEach = 32
)

// newTable returns a table with all claims.
func newTable[K comparable, T, V any](
	all claims[K, T], part func(K) uint32, combine func([]claim[T]) V) table[K, T, V] {
	t := table[K, T, V]{make([]*page[K, T, V], 1+len(all)/entriesEach/partsEach), len(all), part, combine}
	for i := range t.pages {
		t.pages[i] = new(page[K, T, V])
	}
	for key, list := range all {
		p := t.at(t.part(key))
		if *p == nil {
			*p = map[K]entry[T, V]{}
		}
		(*p)[key] = entry[T, V]{combine(list), list}
	}
	return t
}

func (t *table[K, T, V]) pageOf(hash uint32) uint32 { return hash / partsEach % uint32(len(t.pages)) }

// at returns the part for the keys with a hash.
func (t *table[K, T, V]) at(hash uint32) *map[K]entry[T, V] {
	return &t.pages[t.pageOf(hash)][hash%partsEach]
}

func (t *table[K, T, V]) get(key K) (V, bool) {
	e, ok := (*t.at(t.part(key)))[key]
	return e.value, ok
}

// with returns the table after the services gone have lost their claims, and others have made theirs. old are the
// claims of those that are gone.
func (t *table[K, T, V]) with(gone map[*Service]bool, old, added claims[K, T]) table[K, T, V] {
	next := *t
	next.pages = slices.Clone(t.pages)
	copied := map[*map[K]entry[T, V]]bool{}
	change := func(key K) {
		hash := t.part(key)
		if i := t.pageOf(hash); next.pages[i] == t.pages[i] {
			next.pages[i] = new(*t.pages[i])
		}
		p := next.at(hash)
		if !copied[p] {
			copied[p], *p = true, maps.Clone(*p)
		}
		if *p == nil {
			*p = map[K]entry[T, V]{}
		}
		var list []claim[T]
		for _, c := range (*p)[key].claims {
			if !gone[c.by] {
				list = append(list, c)
			}
		}
		list = append(list, added[key]...)
		slices.SortStableFunc(list, func(a, b claim[T]) int { return compareServices(a.by, b.by) })
		next.size -= len(*p)
		if len(list) == 0 {
			delete(*p, key)
		} else {
			(*p)[key] = entry[T, V]{t.combine(list), list}
		}
		next.size += len(*p)
	}
	for key := range old {
		change(key)
	}
	for key := range added {
		if _, done := old[key]; !done {
			change(key)
		}
	}
	return next
}

// all calls f for each key.
func (t *table[K, T, V]) all(f func(K, V)) {
	for _, parts := range t.pages {
		for _, p := range parts {
			for key, e := range p {
				f(key, e.value)
			}
		}
	}
}

// partOfName hashes the whole name, because the services of different stacks often differ only in their prefix.
func partOfName[S string | []byte](name S) (h uint32) {
	for i := range len(name) {
		h = (h ^ uint32(name[i])) * 16777619 // the prime of FNV-1
	}
	return h ^ h>>15
}

func partOfAddr(a netip.Addr) (h uint32) {
	b := a.As16()
	return partOfName(b[8:])
}
