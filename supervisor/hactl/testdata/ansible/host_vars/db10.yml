rack: r3
