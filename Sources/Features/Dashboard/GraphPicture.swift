import FleetPages

/// Boxes and the edges between them, from left to right, as SVG.
///
/// Each box is one column to the right of its last source, and as near to the height of its sources as there is room. An edge that
/// skips columns gets a gap in each of them, so that it never passes behind a box.
struct GraphPicture {
    struct Box {
        let content: HTML
        /// Its lines of text.
        let lines: Int
        /// The indices of earlier boxes, each with the class of its edge.
        let sources: [(box: Int, style: String)]

        fileprivate var height: Int { 12 + 17 * lines }
    }

    private var boxes: [Box] = []
    private var columns: [Int] = []
    /// For each column, the height of each box in it, and of the edges that pass through it from a box further left.
    private var heights: [[Int: Int]] = []

    private static let (width, columnGap, rowGap) = (160, 44, 10)
    /// The most columns that all edges together can cross. Further boxes are left out.
    private static let segmentsMax = 1_500

    var count: Int { boxes.count }

    init(_ all: [Box]) {
        // For each box, the last column that one of its edges reaches.
        var reach: [Int] = []
        var segments = 0
        for box in all {
            let column = box.sources.map { columns[$0.box] + 1 }.max() ?? 0
            for source in box.sources { segments += column - columns[source.box] }
            if segments > Self.segmentsMax { break }
            for source in box.sources { reach[source.box] = max(reach[source.box], column) }
            boxes.append(box)
            columns.append(column)
            reach.append(column + 1)
        }
        for column in 0...(columns.max() ?? 0) {
            place(boxes.indices.filter { columns[$0] == column || columns[$0] < column && column < reach[$0] })
        }
    }

    /// Adds the next column.
    private mutating func place(_ members: [Int]) {
        let (column, before) = (heights.count, heights.last ?? [:])
        func wish(_ index: Int) -> Int {
            let sources = columns[index] == column ? boxes[index].sources.map { $0.box } : [index]
            return sources.compactMap { before[$0] }.reduce(0, +) / max(1, sources.count)
        }
        var (placed, bottom, excess): ([Int: Int], Int, Int) = ([:], .min, 0)
        let wishes: [(Int, Int)] = members.map { (wish($0), $0) }
        for (wanted, index) in wishes.sorted(by: { $0 < $1 }) {
            let half = ((columns[index] == column ? boxes[index].height : 0) + Self.rowGap) / 2
            let middle = max(wanted, bottom + half)
            (placed[index], bottom, excess) = (middle, middle + half, excess + middle - wanted)
        }
        // Members that were in each other's way have moved down, so we move the column back up.
        heights.append(placed.mapValues { $0 - excess / members.count })
    }

    var html: HTML {
        let extents = heights.joined().map { (middle: $0.value, half: boxes[$0.key].height / 2 + 1) }
        let top = extents.map { $0.middle - $0.half }.min() ?? 0
        let bottom = extents.map { $0.middle + $0.half }.max() ?? 0
        func left(_ column: Int) -> Int { column * (Self.width + Self.columnGap) }
        func middle(_ index: Int, _ column: Int) -> Int { heights[column][index, default: 0] - top }
        var (edges, contents): ([HTML], [HTML]) = ([], [])
        for (index, box) in boxes.enumerated() {
            let last = columns[index]
            for (source, style) in box.sources {
                var level = middle(source, columns[source])
                var path = "M\(left(columns[source]) + Self.width) \(level)"
                for column in (columns[source] + 1)...last {
                    let next = middle(column == last ? index : source, column)
                    let (bend, end) = (left(column) - Self.columnGap / 2 - 3, left(column) - 6)
                    path += "C\(bend) \(level) \(bend) \(next) \(end) \(next)"
                    path += column == last ? "h5m-4 -4l4 4l-4 4" : "h\(Self.width + 6)"
                    level = next
                }
                edges.append("<path class='\(style)' d='\(path)'></path>")
            }
            contents.append(
                """
                <foreignObject x='\(String(left(last)))' y='\(String(middle(index, last) - box.height / 2))' \
                width='\(Self.width)' height='\(box.height)'>\(box.content)</foreignObject>
                """)
        }
        // The style sheet shrinks the picture to fit its frame, and the script zooms it.
        let (width, height) = (String(left(heights.count) - Self.columnGap), String(bottom - top))
        return """
            <div class='graph' tabindex='0' role='group' aria-label='Picture of the run'><svg width='\(width)' height='\(height)' viewBox='0 0 \(width) \(height)'>\
            \(for: edges + contents, { $0 })</svg></div>
            """
    }
}
