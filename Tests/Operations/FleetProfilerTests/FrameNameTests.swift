import Testing

@testable import FleetProfiler

@Suite("Names of functions in profiles")
struct FrameNameTests {
    @Test(
        "Swift symbols become readable names",
        arguments: [
            ("FleetWorker.Worker.claim() async -> ()", "FleetWorker.Worker.claim()"),
            (
                "(3) suspend resume partial function for FleetWorker.Worker.(claim in _5F1C)(Swift.Int, by: Swift.String) async throws -> ()",
                "FleetWorker.Worker.claim(_:by:) ↻3"
            ),
            (
                "closure #1 @Sendable () async throws -> () in closure #2 (inout Swift.Int) -> () in A.B.run(f: (Swift.Int, Swift.Int) -> ()) -> ()",
                "A.B.run(f:) {closure 2} {closure 1}"
            ),
            (
                "generic specialization <Swift.Int, Swift.Array<(Swift.Int) -> Swift.String>> of Swift.Array.append(__owned A) -> ()",
                "Swift.Array.append(_:)"
            ),
            (
                "function signature specialization <Arg[0] = Owned To Guaranteed> of generic specialization <A> of A.B<C.D>.e(f: G<H>) -> I",
                "A.B.e(f:)"
            ),
            ("protocol witness for A.P.run() -> () in conformance B.Q : A.P in B", "A.P.run() {witness}"),
            (
                "(extension in Foundation):Swift.String.count(in: Foundation.Locale) -> Swift.Int",
                "Swift.String.count(in:)"
            ),
            ("A.B.load.getter : Swift.Int", "A.B.load.getter"),
            ("A.B.(c in _1F)<D where D: E>(_: (A.(F in _2F)) throws -> D) throws -> D", "A.B.c(_:)"),
            ("closure #1 () -> () in static A.f() -> ()", "A.f() {closure 1}"),
            ("partial apply forwarder for closure #1 () -> () in A.f() -> ()", "A.f() {closure 1}"),
            ("inner #1 (x: Swift.Int) -> () in A.f() -> ()", "A.f() {inner}"),
            ("reabstraction thunk helper from @escaping @callee_guaranteed () -> () to A", "reabstraction thunk"),
            ("static Swift.Int.< infix(Swift.Int, Swift.Int) -> Swift.Bool", "Swift.Int.< infix(_:_:)"),
        ])
    func names(demangled: String, readable: String) { #expect(FrameName.swift(demangled) == readable) }

    @Test("Other symbols stay as they are", arguments: ["PQexec", "_ZN5swift3runEv", "$snonsense", "[libc.so.6]"])
    func others(symbol: String) { #expect(FrameName.readable(symbol) == symbol) }
}
