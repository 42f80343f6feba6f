import FleetModel
import FoundationEssentials

/// A JSON document that can be written in many ways.
indirect enum Sample {
    case text(String)
    case array([Sample])
    case object([(name: String, value: Sample)])

    /// JSON values that are likely to reveal bugs.
    static let scalars = [
        "true", "false", "null", "0", "-0", "17", "-3", "0.5", "1e5", "2E-7", "-1.25e+3", #""""#, #""plain""#,
        #""a,b""#, #""{}[]:""#, #""\"quoted\"""#, #""back\\slash""#, #""\\""#, #""\u00e9""#, #""\n\t\/""#, #""ä€😀""#,
    ]

    static func random(depth: Int, using random: inout SplitMix64) -> Sample {
        let kind = depth == 0 ? 0 : Int.random(in: 0..<3, using: &random)
        let count = Int.random(in: 0...4, using: &random)
        switch kind {
        case 0: return .text(random.pick(scalars))
        case 1: return .array((0..<count).map { _ in .random(depth: depth - 1, using: &random) })
        default:
            let names = ["a", "b", "B", "aa", "", " ", "!", "é", "😀", #"q\"q"#, #"n\\"#, "0", "10", "9"]
                .shuffled(using: &random).prefix(count)
            return .object(names.map { ($0, .random(depth: depth - 1, using: &random)) })
        }
    }

    /// The document with members in random order and random white space.
    func written(using random: inout SplitMix64) -> String {
        let space = random.pick(["", "", "", " ", "\n\t", "\r\n  "])
        switch self {
        case .text(let text): return space + text + space
        case .array(let elements):
            return space + "[" + elements.map { $0.written(using: &random) }.joined(separator: ",")
                + (elements.isEmpty ? space : "")
                + "]"
        case .object(let members):
            let parts = members.shuffled(using: &random).map { name, value in
                "\(space)\"\(name)\"\(space):" + value.written(using: &random)
            }
            return space + "{" + parts.joined(separator: ",") + (parts.isEmpty ? space : "") + "}" + space
        }
    }
}

/// Decodes any JSON document completely.
enum AnyJSON: Decodable {
    case leaf
    case array([AnyJSON])
    case object([String: AnyJSON])

    init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        if container.decodeNil() {
            self = .leaf
            return
        }
        if let elements = try? container.decode([AnyJSON].self) {
            self = .array(elements)
            return
        }
        if let members = try? container.decode([String: AnyJSON].self) {
            self = .object(members)
            return
        }
        if (try? container.decode(Bool.self)) == nil, (try? container.decode(String.self)) == nil {
            _ = try container.decode(Double.self)
        }
        self = .leaf
    }

    static func accepts(_ bytes: [UInt8]) -> Bool {
        (try? JSONDecoder().decode(AnyJSON.self, from: Data(bytes))) != nil
    }
}

/// The canonical text, or nil if the bytes are rejected.
func canonical(_ text: String) -> String? { try? CanonicalJSON.text(of: Array(text.utf8)) }

/// A string or a number that can be spelled in many ways.
enum Spelling {
    case string([UInt16])
    /// The digits, and the power of ten of the last digit.
    case number(digits: [Int], exponent: Int)

    static func random(using random: inout SplitMix64) -> Spelling {
        if Bool.random(using: &random) {
            let units: [UInt16] = [0, 8, 9, 10, 12, 13, 0x1F, 0x20, 0x22, 0x2F, 0x5C, 0x61, 0x7F, 0xE9, 0x20AC, 0xFFFD]
            let characters = units.map { [$0] } + [[0xD83D, 0xDE00], [0xD800], [0xDC00], [0xD800, 0x61]]
            return .string((0..<Int.random(in: 0...5, using: &random)).flatMap { _ in random.pick(characters) })
        }
        let digits = (0..<Int.random(in: 1...25, using: &random)).map { _ in Int.random(in: 0...9, using: &random) }
        return .number(digits: digits, exponent: Int.random(in: -40...40, using: &random))
    }

    func written(using random: inout SplitMix64) -> String {
        switch self {
        case .string(let units): Self.written(units, using: &random)
        case .number(let digits, let exponent): Self.written(digits, exponent, using: &random)
        }
    }

    private static func written(_ units: [UInt16], using random: inout SplitMix64) -> String {
        var text = "\""
        var index = 0
        while index < units.count {
            let unit = units[index]
            let isPair =
                UTF16.isLeadSurrogate(unit) && index + 1 < units.count && UTF16.isTrailSurrogate(units[index + 1])
            let short: [UInt16: String] = [
                8: "b", 9: "t", 10: "n", 12: "f", 13: "r", 0x22: "\"", 0x2F: "/", 0x5C: "\\",
            ]
            let mustEscape = unit < 0x20 || unit == 0x22 || unit == 0x5C || UTF16.isSurrogate(unit) && !isPair
            if let letter = short[unit], Bool.random(using: &random) {
                text += "\\" + letter
            } else if mustEscape || Bool.random(using: &random) {
                let digits = String(unit, radix: 16, uppercase: Bool.random(using: &random))
                text += "\\u" + String(repeating: "0", count: 4 - digits.count) + digits
            } else {
                text += String(decoding: units[index...(isPair ? index + 1 : index)], as: UTF16.self)
                index += isPair ? 1 : 0
            }
            index += 1
        }
        return text + "\""
    }

    private static func written(_ digits: [Int], _ exponent: Int, using random: inout SplitMix64) -> String {
        var digits = digits.map { String($0) }
        var exponent = exponent
        for _ in 0..<Int.random(in: 0...3, using: &random) {
            digits.append("0")
            exponent -= 1
        }
        // The decimal point can be after any digit.
        let behind = Int.random(in: 0..<digits.count, using: &random)
        exponent += behind
        var whole = digits[..<(digits.count - behind)].joined()
        whole = String(whole.drop { $0 == "0" })
        if whole.isEmpty { whole = "0" }
        let fraction = digits[(digits.count - behind)...].joined()
        let power =
            exponent == 0 && Bool.random(using: &random)
            ? "" : "\(random.pick(["e", "E"]))\(exponent >= 0 ? random.pick(["", "+"]) : "")\(exponent)"
        return whole + (fraction.isEmpty ? "" : "." + fraction) + power
    }
}

/// Why the bytes are rejected. Empty if they are valid.
func flaw(_ text: String) -> String { flaw(Array(text.utf8)) }

func flaw(_ bytes: [UInt8]) -> String {
    do throws(InvalidJSON) {
        _ = try RawJSON(bytes)
        _ = try CanonicalJSON.text(of: bytes)
        return ""
    } catch {
        return error.description
    }
}
