import FleetModel
import FleetObservability
import Tracing

/// Encodes spans as OTLP JSON: the message `ExportTraceServiceRequest` of https://github.com/open-telemetry/opentelemetry-proto.
/// Ids are hexadecimal and 64-bit numbers are strings, see https://opentelemetry.io/docs/specs/otlp/#json-protobuf-encoding.
enum OTLP {
    /// The maximum length of a text in characters; longer ones are cut.
    private static let textMax = 1_024

    /// - Parameter resource: the attributes of this process.
    static func document(_ spans: [SpanData], resource: [String: String]) -> [UInt8] {
        let ofScope = JSONWriter.object { json in
            json.member("scope", json: #"{"name":"gaia"}"#)
            json.member("spans", json: list(spans.map { encoded($0) }))
        }
        let attributes = SpanAttributes(resource.mapValues { SpanAttribute.string($0) })
        let ofResource = JSONWriter.object { json in
            json.beginObject("resource")
            json.member("attributes", json: list(pairs(of: attributes)))
            json.endObject()
            json.member("scopeSpans", json: list([ofScope]))
        }
        return JSONWriter.object { $0.member("resourceSpans", json: list([ofResource])) }.bytes
    }

    /// The number of spans that the collector rejected, according to its answer.
    static func rejected(in body: [UInt8]) -> Int {
        // An empty or different answer means that no span was rejected.
        guard let count = (try? RawJSON(body))?["partialSuccess"]?["rejectedSpans"] else { return 0 }
        // A string according to the specification, but many collectors send a number.
        return Int(count.string ?? count.text) ?? 0
    }

    private static func encoded(_ span: SpanData) -> JSONWriter {
        // The numbers of opentelemetry.proto.trace.v1.Span.SpanKind.
        let kind: Int =
            switch span.kind {
            case .internal: 1
            case .server: 2
            case .client: 3
            case .producer: 4
            case .consumer: 5
            }
        let attributes = pairs(of: span.attributes)
        let dropped = max(0, attributes.count - FleetSpan.partsMax)
        return JSONWriter.object { json in
            json.member("traceId", span.own.traceText)
            json.member("spanId", TraceContext.text(span.own.span))
            if let parent = span.parent { json.member("parentSpanId", TraceContext.text(parent)) }
            json.member("name", span.name)
            json.member("kind", kind)
            json.member("startTimeUnixNano", String(span.start))
            json.member("endTimeUnixNano", String(span.end ?? span.start))
            json.member("attributes", json: list(attributes.dropLast(dropped)))
            if dropped > 0 { json.member("droppedAttributesCount", dropped) }
            if !span.events.isEmpty { json.member("events", json: list(span.events.map { encoded(event: $0) })) }
            if !span.links.isEmpty { json.member("links", json: list(span.links.compactMap { encoded(link: $0) })) }
            if let status = span.status {
                json.beginObject("status")
                json.member("code", json: status.code == .ok ? "1" : "2")
                if let message = status.message { json.member("message", cut(message)) }
                json.endObject()
            }
        }
    }

    private static func encoded(event: SpanEvent) -> JSONWriter {
        JSONWriter.object { json in
            json.member("timeUnixNano", String(event.nanosecondsSinceEpoch))
            json.member("name", event.name)
            json.member("attributes", json: list(pairs(of: event.attributes)))
        }
    }

    private static func encoded(link: SpanLink) -> JSONWriter? {
        guard let trace = link.context.trace else { return nil }
        return JSONWriter.object { json in
            json.member("traceId", trace.traceText)
            json.member("spanId", TraceContext.text(trace.span))
            json.member("attributes", json: list(pairs(of: link.attributes)))
        }
    }

    /// Sorted by key.
    private static func pairs(of attributes: SpanAttributes) -> [JSONWriter] {
        var all: [(key: String, value: SpanAttribute)] = []
        attributes.forEach { all.append((key: $0, value: $1)) }
        return all.sorted { $0.key < $1.key }.map { pair in
            JSONWriter.object { json in
                json.member("key", pair.key)
                json.member("value", json: encoded(value: pair.value).text)
            }
        }
    }

    private static func encoded(value: SpanAttribute) -> JSONWriter {
        switch value {
        case .string(let text): JSONWriter.object { $0.member("stringValue", cut(text)) }
        case .stringConvertible(let other): encoded(value: .string("\(other)"))
        case .int32(let number): encoded(value: .int64(Int64(number)))
        case .int64(let number): JSONWriter.object { $0.member("intValue", String(number)) }
        case .double(let number): JSONWriter.object { $0.member("doubleValue", json: literal(number)) }
        case .bool(let flag): JSONWriter.object { $0.member("boolValue", json: String(flag)) }
        case .stringArray(let texts): encoded(values: texts.map { SpanAttribute.string($0) })
        case .stringConvertibleArray(let others): encoded(values: others.map { SpanAttribute.string("\($0)") })
        case .int32Array(let numbers): encoded(values: numbers.map { SpanAttribute.int32($0) })
        case .int64Array(let numbers): encoded(values: numbers.map { SpanAttribute.int64($0) })
        case .doubleArray(let numbers): encoded(values: numbers.map { SpanAttribute.double($0) })
        case .boolArray(let flags): encoded(values: flags.map { SpanAttribute.bool($0) })
        default: encoded(value: .string(""))
        }
    }

    private static func encoded(values: [SpanAttribute]) -> JSONWriter {
        let array = JSONWriter.object { json in json.member("values", json: list(values.map { encoded(value: $0) })) }
        return JSONWriter.object { $0.member("arrayValue", json: array.text) }
    }

    /// JSON cannot represent infinity and NaN. Protobuf's JSON mapping uses these strings.
    private static func literal(_ number: Double) -> String {
        if number.isFinite { return String(number) }
        return number.isNaN ? #""NaN""# : number < 0 ? #""-Infinity""# : #""Infinity""#
    }

    private static func list(_ objects: [JSONWriter]) -> String { "[\(objects.map(\.text).joined(separator: ","))]" }

    private static func cut(_ text: String) -> String {
        text.utf8.count <= textMax ? text : String(text.prefix(textMax))
    }
}
