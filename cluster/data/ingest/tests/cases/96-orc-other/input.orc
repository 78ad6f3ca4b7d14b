id,g
1,a
