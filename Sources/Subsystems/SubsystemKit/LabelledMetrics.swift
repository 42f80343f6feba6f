/// Metrics with a label whose values are the cases of an enum. We create all of them at zero, because Prometheus sees no increase
/// if a counter appears with its first event.
extension Dictionary where Key: CaseIterable & RawRepresentable, Key.RawValue == String {
    /// - Parameter make: creates the metric with these dimensions.
    package init(label: String, _ make: ([(String, String)]) -> Value) {
        self.init(uniqueKeysWithValues: Key.allCases.map { ($0, make([(label, $0.rawValue)])) })
    }
}
