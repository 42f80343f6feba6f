internal import CLibXML

/// An element of the XML with which a store answers.
struct StoreDocument {
    let name: String
    private let text: String
    private let children: [StoreDocument]

    /// libxml2 must be set up once before several threads use it.
    private static let setUp: Void = xmlInitParser()

    init(_ bytes: [UInt8]) throws(StoreError) {
        Self.setUp
        // While it completes an upload, a store sends spaces to keep the connection open.
        let bytes = bytes.drop { $0 <= 0x20 }.map { CChar(bitPattern: $0) }
        let options = XML_PARSE_NONET.rawValue | XML_PARSE_NOERROR.rawValue | XML_PARSE_NOWARNING.rawValue
        let document = xmlReadMemory(bytes, Int32(bytes.count), nil, nil, Int32(options))
        defer { xmlFreeDoc(document) }
        guard document != nil, let root = xmlDocGetRootElement(document) else {
            throw StoreError(withoutAnswer: "the answer is not that of an S3 store; check s3.endpoint")
        }
        self.init(root)
    }

    private init(_ element: xmlNodePtr) {
        var (text, children) = ("", [StoreDocument]())
        var next = element.pointee.children
        while let node = next {
            if node.pointee.type == XML_ELEMENT_NODE { children.append(StoreDocument(node)) }
            if node.pointee.type == XML_TEXT_NODE, let content = node.pointee.content {
                text += String(cString: content)
            }
            next = node.pointee.next
        }
        (name, self.text, self.children) = (String(cString: element.pointee.name), text, children)
    }

    /// The text of the first child with this name.
    subscript(name: String) -> String? { children.first { $0.name == name }?.text }

    func all(_ name: String) -> [StoreDocument] { children.filter { $0.name == name } }

    func required(_ name: String) throws(StoreError) -> String {
        guard let text = self[name] else {
            throw StoreError(withoutAnswer: "the store's answer lacks the element \(name); check s3.endpoint")
        }
        return text
    }
}
