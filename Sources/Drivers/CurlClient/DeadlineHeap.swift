/// An element with a deadline.
package protocol DeadlineHeapElement: AnyObject {
    /// Nanoseconds on the monotonic clock. Must not change while the element is in a heap.
    var deadline: Int64 { get }
    /// The element's position in the heap, so that it can be removed at any time; -1 if it is in none. Only the heap changes it.
    var heapIndex: Int { get set }
}

/// A priority queue of deadlines. Finished elements are removed at once, so its size is the number of pending ones.
package struct DeadlineHeap<Element: DeadlineHeapElement> {
    private var items: [Element] = []

    package var nearest: Int64? { items.first?.deadline }
    package var count: Int { items.count }

    package init() {}

    package mutating func insert(_ element: Element) {
        precondition(element.heapIndex == -1, "an element can be in only one heap")
        items.append(element)
        element.heapIndex = items.count - 1
        siftUp(items.count - 1)
    }

    /// Does nothing if the element is not in the heap.
    package mutating func remove(_ element: Element) {
        let index = element.heapIndex
        guard index >= 0 else { return }
        let last = items.removeLast()
        element.heapIndex = -1
        guard index < items.count else { return }
        place(last, index)
        siftDown(index)
        siftUp(index)
    }

    /// Removes and returns an element whose deadline has passed.
    package mutating func popDue(_ now: Int64) -> Element? {
        guard let first = items.first, first.deadline <= now else { return nil }
        remove(first)
        return first
    }

    private mutating func siftUp(_ start: Int) {
        var index = start
        while index > 0 {
            let parent = (index - 1) / 2
            guard items[index].deadline < items[parent].deadline else { return }
            exchange(index, parent)
            index = parent
        }
    }

    private mutating func siftDown(_ start: Int) {
        var index = start
        while true {
            var least = index
            for child in [2 * index + 1, 2 * index + 2]
            where child < items.count && items[child].deadline < items[least].deadline {
                least = child
            }
            guard least != index else { return }
            exchange(index, least)
            index = least
        }
    }

    private mutating func exchange(_ a: Int, _ b: Int) {
        let (first, second) = (items[a], items[b])
        place(second, a)
        place(first, b)
    }

    private mutating func place(_ element: Element, _ index: Int) {
        items[index] = element
        element.heapIndex = index
    }
}
